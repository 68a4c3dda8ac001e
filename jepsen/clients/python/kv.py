"""Keys: put, range, transaction, delete, compaction."""

import aetcd

from common import PREFIX, expect

A = PREFIX + b"a"


async def put(client):
    await client.delete_prefix(PREFIX)
    await client.put(A, b"1")
    answer = await client.put(A, b"2", prev_kv=True)
    expect(answer.prev_kv.value == b"1", "what was there", answer)


async def ranges(client):
    for key in (b"b", b"c"):
        await client.put(PREFIX + key, key)
    answer = await client.get_prefix(PREFIX, sort_order="descend")
    keys = [kv.key for kv in answer]
    expect(keys == [PREFIX + key for key in (b"c", b"b", b"a")], "three keys, last first", keys)
    one = await client.get(A)
    expect((one.value, one.version) == (b"2", 2), "the second version", one)
    expect(await client.get(PREFIX + b"nothing") is None, "no key", "one")


async def txn(client):
    rules = client.transactions

    async def swap(old, new):
        return await client.transaction(
            compare=[rules.value(A) == old],
            success=[rules.put(A, new)],
            failure=[rules.get(A)],
        )

    done, _ = await swap(b"2", b"3")
    expect(done, "a swap that holds", done)
    done, responses = await swap(b"2", b"4")
    expect(not done and responses[0][0][0] == b"3", "a swap that does not hold", responses)


async def gzip(client):
    """With a client that compresses its messages, so that the server compresses its answers."""
    key, value = PREFIX + b"gzip", b"a long value that gzip makes short " * 20_000
    await client.put(key, value)
    pair = await client.get(key)
    expect(pair.value == value, "the value as it was", len(pair.value))
    changes = await client.watch(key, start_revision=pair.mod_revision)
    async for change in changes:
        expect(change.kv.value == value, "the same value from a watch", len(change.kv.value))
        break
    await changes.cancel()
    await client.delete(key)


async def delete(client):
    answer = await client.delete_prefix(PREFIX, prev_kv=True)
    expect(answer.deleted == 3 and len(answer.prev_kvs) == 3, "three keys deleted", answer)


async def compaction(client):
    start = (await client.put(A, b"old")).header.revision
    last = (await client.put(A, b"new")).header.revision
    await client.compact(last, physical=True)
    changes = await client.watch(A, start_revision=start)
    try:
        async for change in changes:
            raise AssertionError(f"a change below the compaction: {change}")
    except aetcd.RevisionCompactedError as error:
        expect(error.compacted_revision == last, "where history begins", error)
        return
    raise AssertionError("the watch ended without a word about the compaction")
