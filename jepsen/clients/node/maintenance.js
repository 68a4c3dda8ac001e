// Maintenance: status, hash, snapshot, defragmentation, moving the leader, alarms.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';

import { connect, PREFIX } from './client.js';

export async function status(client) {
  const { version, leader, dbSize } = await client.maintenance.status();
  assert.match(version, /^3\./);
  assert.notEqual(leader, '0');
  assert.ok(Number(dbSize) > 0);
}

/** The hash of all there is changes with it. (The library has hashKV too, under a name that gRPC does not know.) */
export async function hash(client) {
  const before = await client.maintenance.hash();
  await client.put(`${PREFIX}a`).value('hashed');
  const after = await client.maintenance.hash();
  assert.notEqual(after.hash, before.hash);
}

/** A snapshot ends with the SHA-256 of all that is before. */
export async function snapshot(client) {
  const pieces = [];
  const stream = await client.maintenance.snapshot();
  await new Promise((done, failed) => {
    stream
      .on('data', ({ blob }) => pieces.push(blob))
      .on('error', failed)
      .on('end', done);
  });
  const whole = Buffer.concat(pieces);
  const sum = createHash('sha256').update(whole.subarray(0, -32)).digest();
  assert.deepEqual(whole.subarray(-32), sum);
}

export async function defragment(client) {
  await client.maintenance.defragment();
}

/** The leader is asked to hand over to another member. */
export async function moveLeader(client) {
  const { members } = await client.cluster.memberList({});
  const { leader } = await client.maintenance.status();
  const other = members.find(({ ID, isLearner }) => ID !== leader && !isLearner);
  if (!other) return 'there is one member';
  const [url] = members.find(({ ID }) => ID === leader).clientURLs;
  const leading = connect(url);
  try {
    await leading.maintenance.moveLeader({ targetID: other.ID });
    assert.equal((await leading.maintenance.status()).leader, other.ID);
  } finally {
    leading.close();
  }
}

/** While there is no space, nothing is written. The writer is a client of its own: it keeps away after refusals. */
export async function alarms(client, endpoint) {
  const writer = connect(endpoint);
  const {
    header: { member_id: memberID },
  } = await client.maintenance.status();
  const alarm = { memberID, alarm: 'Nospace' };
  await client.maintenance.alarm({ action: 'Activate', ...alarm });
  try {
    const { alarms } = await client.maintenance.alarm({ action: 'Get' });
    assert.deepEqual(alarms, [alarm]);
    await assert.rejects(writer.put(`${PREFIX}a`).value('x').exec(), /database space exceeded/);
  } finally {
    await client.maintenance.alarm({ action: 'Deactivate', ...alarm });
    writer.close();
  }
  await client.put(`${PREFIX}a`).value('x');
}
