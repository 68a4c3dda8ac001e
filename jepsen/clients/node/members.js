// Members: a learner is added, promoted and removed.
//
// With SPARE_MEMBER, the peer URL of a process that joins as soon as it is added, the promotion takes place.
// Without it nobody comes, and the promotion must be refused.

import assert from 'node:assert/strict';

import { sleep } from './client.js';

export async function members(client) {
  const spare = process.env.SPARE_MEMBER;
  const peerURLs = [spare ?? 'http://127.0.0.1:1'];
  const {
    member: { ID },
  } = await client.cluster.memberAdd({ peerURLs, isLearner: true });
  try {
    assert.deepEqual(await find(client, ID), { peerURLs, isLearner: true });
    if (spare) {
      await promote(client, ID);
      assert.deepEqual(await find(client, ID), { peerURLs, isLearner: false });
    } else {
      await assert.rejects(client.cluster.memberPromote({ ID }), NOT_IN_SYNC);
    }
  } finally {
    await client.cluster.memberRemove({ ID });
  }
  assert.equal(await find(client, ID), undefined);
}

async function find(client, ID) {
  const { members } = await client.cluster.memberList({ linearizable: true });
  const found = members.find((member) => member.ID === ID);
  return found && { peerURLs: found.peerURLs, isLearner: found.isLearner };
}

/** Asks until the learner has what the leader has. */
async function promote(client, ID) {
  for (let tries = 0; ; tries++) {
    try {
      return await client.cluster.memberPromote({ ID });
    } catch (error) {
      if (tries === 60 || !NOT_IN_SYNC.test(error.message)) throw error;
      await sleep(0.5);
    }
  }
}

const NOT_IN_SYNC = /can only promote a learner member which is in sync with leader/;
