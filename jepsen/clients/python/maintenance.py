"""Maintenance: status, hash, snapshot, defragmentation, alarms."""

import hashlib
import io

import aetcd

from common import PREFIX, expect


async def status(client):
    answer = await client.status()
    whole = answer.version.startswith("3.") and answer.leader and answer.db_size > 0
    expect(whole, "a version, a leader and a size", vars(answer))


async def hash(client):
    before = await client.hash()
    await client.put(PREFIX + b"a", b"hashed")
    after = await client.hash()
    expect(after != before, "another hash for other data", after)


async def snapshot(client):
    """It ends with the SHA-256 of all that is before."""
    file = io.BytesIO()
    await client.snapshot(file)
    whole = file.getvalue()
    expect(hashlib.sha256(whole[:-32]).digest() == whole[-32:], "the checksum at the end", whole[-32:])


async def defragment(client):
    await client.defragment()


async def alarms(client):
    """While there is no space, nothing is written."""
    await client.create_alarm()
    try:
        raised = [alarm async for alarm in client.list_alarms()]
        expect(len(raised) == 1, "one alarm", raised)
        await client.put(PREFIX + b"a", b"x")
    except aetcd.ClientError as error:
        expect("database space exceeded" in str(error), "a refusal for want of space", error)
    else:
        raise AssertionError("a put was taken without space")
    finally:
        await client.disarm_alarm()
    await client.put(PREFIX + b"a", b"x")
