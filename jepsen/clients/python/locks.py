"""Locks, as this library makes them of leases, transactions and watches."""

import asyncio

from common import PREFIX, expect


async def lock(client):
    name = PREFIX + b"lock"
    async with client.lock(name, ttl=10) as held:
        expect(await held.is_acquired(), "the lock", held)
        other = client.lock(name, ttl=10)
        expect(not await other.acquire(timeout=0), "a lock that another holds", "the lock")
        waiting = asyncio.create_task(other.acquire(timeout=10))
    expect(await waiting, "the lock for who waited", "nothing")
    await other.release()
