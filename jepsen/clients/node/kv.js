// Keys: put, range, transaction, delete, compaction.

import assert from 'node:assert/strict';

import { PREFIX } from './client.js';

const A = `${PREFIX}a`;

export async function put(client) {
  await client.delete().prefix(PREFIX);
  await client.put(A).value('1');
  const before = await client.put(A).value('2').getPrevious();
  assert.equal(before.value.toString(), '1');
}

export async function range(client) {
  for (const key of ['b', 'c']) {
    await client.put(PREFIX + key).value(key);
  }
  const two = await client.getAll().prefix(PREFIX).sort('Key', 'Descend').limit(2).exec();
  assert.deepEqual([two.kvs[0].key.toString(), two.kvs.length, two.count, two.more], [`${PREFIX}c`, 2, '3', true]);
  const {
    kvs: [now],
  } = await client.get(A).exec();
  assert.equal(await client.get(A).revision(now.create_revision).string(), '1');
}

export async function txn(client) {
  const swap = (from, to) =>
    client.if(A, 'Value', '==', from).then(client.put(A).value(to)).else(client.get(A)).commit();
  assert.equal((await swap('2', '3')).succeeded, true);
  const refused = await swap('2', '4');
  assert.equal(refused.succeeded, false);
  assert.equal(refused.responses[0].response_range.kvs[0].value.toString(), '3');
}

export async function del(client) {
  const before = await client.delete().prefix(PREFIX).getPrevious();
  assert.equal(before.length, 3);
}

export async function compaction(client) {
  const { header } = await client.put(A).value('last');
  await client.kv.compact({ revision: header.revision, physical: true });
  const old = client
    .get(A)
    .revision(Number(header.revision) - 1)
    .string();
  await assert.rejects(old, /required revision has been compacted/);
}
