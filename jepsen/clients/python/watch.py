"""Watches: history from a revision on, then what happens live, each with what was there before."""

from common import PREFIX, expect

A = PREFIX + b"a"


async def watch(client):
    start = (await client.get(A)).create_revision
    changes = await client.watch(A, start_revision=start, prev_kv=True)
    await client.put(A, b"live")
    seen, before = [], []
    async for change in changes:
        seen.append(change.kv.value)
        if change.prev_kv is not None and change.prev_kv.value:
            before.append(change.prev_kv.value)
        if len(seen) == 4:
            break
    await changes.cancel()
    expect(seen == [b"1", b"2", b"3", b"live"], "history, then live", seen)
    expect(before == [b"1", b"2", b"3"], "what was there before each change", before)
