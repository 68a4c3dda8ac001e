"""Leases: grant, keepalive, what is left of one, revoke."""

import asyncio

from common import PREFIX, expect


async def lease(client):
    granted = await client.lease(2)
    await client.put(PREFIX + b"leased", b"x", lease=granted)
    for _ in range(4):
        await asyncio.sleep(0.7)
        await granted.refresh()
    expect(await granted.remaining_ttl() > 0, "a lease alive after its time", "none")
    keys = list(await granted.keys())
    expect(keys == [PREFIX + b"leased"], "its key", keys)
    await granted.revoke()
    expect(await client.get(PREFIX + b"leased") is None, "the key gone with its lease", "the key")
