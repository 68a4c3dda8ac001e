"""A stock client with all endpoints, for one episode of the fault test (jepsen/src/faults/stock_clients.rs)."""

import asyncio
import sys

import aetcd


async def main(urls: list[str]) -> None:
    # The library joins one host and one port. gRPC reads the result as a list of addresses.
    hosts, port = ",".join(url.removeprefix("http://") for url in urls).rsplit(":", 1)
    async with aetcd.Client(f"ipv4:{hosts}", int(port)) as client:

        async def put(seconds: int) -> None:
            await asyncio.wait_for(client.put(b"python-client", b""), seconds)

        await put(20)
        print("ready", flush=True)
        end = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
        calls = []
        while not end.done():
            calls.append(asyncio.create_task(put(2)))
            await asyncio.sleep(0.05)
        errors = await asyncio.gather(*calls, return_exceptions=True)
        print(len(calls), sum(error is not None for error in errors), flush=True)


asyncio.run(main(sys.argv[1:]))
