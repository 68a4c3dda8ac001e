"""Watches and locks under faults. It prints a line for each observation, and ../faults/run counts the lines."""

import asyncio
import os
import sys
from collections.abc import Awaitable, Callable

import aetcd


def note(happened: bool, what: str) -> None:
    if happened:
        print(what)


class Workload:
    def __init__(self) -> None:
        self.acknowledged = 0
        self.seen = 0
        self.holders = 0
        # Zero means that the watch must read the key first.
        self.revision = 0

    async def put(self, client: aetcd.Client) -> None:
        before = (await client.put(b"watched", b"", prev_kv=True)).prev_kv
        version = before.version + 1 if before else 1
        note(version <= self.acknowledged, "SERVER: lost writes")
        self.acknowledged = version
        print("put: acknowledged")

    async def watch(self, client: aetcd.Client) -> None:
        if not self.revision:
            got = await client.get(b"watched")
            if got is None:
                return
            self.seen, self.revision = got.version, got.header.revision
        # The library does not resume a watch, so the caller keeps the revision.
        events = await client.watch(b"watched", start_revision=self.revision + 1)
        try:
            async for event in events:
                step = event.kv.version - self.seen
                note(step > 1, "SERVER: gaps")
                note(step == 0, "SERVER: duplicates")
                note(step < 0, "SERVER: disorder")
                self.seen, self.revision = event.kv.version, event.kv.mod_revision
                print("watch: events")
            print("watch: ended without an error")
        except aetcd.ClientError as error:
            print(f"watch: ended with {type(error).__name__}")
            if isinstance(error, aetcd.RevisionCompactedError):
                self.revision = 0

    async def lock(self, client: aetcd.Client) -> None:
        async with client.lock(b"lock", ttl=3) as lock:
            self.holders += 1
            try:
                note(self.holders > 1, "lock: overlaps")
                # `async with` ignores that `acquire` has timed out.
                if lock.lease is None:
                    print("lock: entered without the lock")
                    return
                print("lock: held")
                for _ in range(5):
                    await asyncio.sleep(0.1)
                    await write_fenced(client, lock.revision)
                    await lock.refresh()
            finally:
                self.holders -= 1


async def write_fenced(client: aetcd.Client, token: int) -> None:
    ops = client.transactions
    accepted, answers = await client.transaction(
        compare=[ops.create(b"lock") == token],
        success=[ops.get(b"fenced"), ops.put(b"fenced", b"%d" % token)],
        failure=[],
    )
    print("fence: accepted" if accepted else "fence: refused")
    note(accepted and any(int(value) > token for value, _ in answers[0]), "SERVER: fenced writes out of order")


async def repeat(work: Callable[[aetcd.Client], Awaitable[None]], member: int) -> None:
    # A client of this library knows one member.
    host, port = os.environ["ETCD_ENDPOINTS"].split(",")[member].removeprefix("http://").split(":")
    # Without pings, a watch waits on a half-open connection.
    pings = {"grpc.keepalive_time_ms": 10_000, "grpc.http2.max_pings_without_data": 0}
    async with aetcd.Client(host, int(port), options=pings) as client:
        while True:
            try:
                await work(client)
            except aetcd.ClientError as error:
                print(f"{work.__name__}: {error if type(error) is aetcd.ClientError else type(error).__name__}")
            await asyncio.sleep(0.1)


async def main() -> None:
    load = Workload()
    jobs = [(load.put, 0), (load.watch, 1), (load.lock, 0), (load.lock, 2)]
    tasks = [asyncio.create_task(repeat(work, member)) for work, member in jobs]
    await asyncio.sleep(int(sys.argv[1]))
    # The faults go on, so the watch gets 30 seconds to catch up.
    goal = load.acknowledged
    for _ in range(300):
        if load.seen < goal:
            await asyncio.sleep(0.1)
    note(load.seen < goal, "watch: hangs")
    for task in tasks:
        if task.done():
            task.result()
    # A cancelled holder would wait for the cluster to release its lock.
    sys.stdout.flush()
    os._exit(0)


if __name__ == "__main__":
    asyncio.run(main())
