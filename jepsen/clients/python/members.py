"""Members: one is added, gets another address and is removed. Learners are unknown to this library."""

from common import PREFIX, Skipped, expect


async def members(client):
    before = await addresses(client)
    if len(before) == 1:
        raise Skipped("one member and another that does not come are no quorum")
    added = await client.add_member(["http://127.0.0.1:1"])
    try:
        await added.update(["http://127.0.0.1:2"])
        there = await addresses(client)
        expect(there == {**before, added.id: ["http://127.0.0.1:2"]}, "one member more", there)
    finally:
        await added.remove()
    after = await addresses(client)
    expect(after == before, "the members from before", after)


async def addresses(client):
    """The library asks for the list as this server knows it; what can be read has arrived."""
    await client.get(PREFIX)
    return {member.id: list(member.peer_urls) async for member in client.members()}
