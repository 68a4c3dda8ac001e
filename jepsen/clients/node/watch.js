// Watches: history from a revision on, then what happens live, each with what was there before.

import assert from 'node:assert/strict';

import { PREFIX } from './client.js';

const A = `${PREFIX}a`;

export async function watch(client) {
  const {
    kvs: [now],
  } = await client.get(A).exec();
  const watcher = client.watch().key(A).startRevision(now.create_revision).withPreviousKV().watcher();
  const seen = [];
  const complete = new Promise((done, failed) => {
    watcher.on('error', failed);
    watcher.on('put', (kv, before) => {
      seen.push([before?.value.toString(), kv.value.toString()]);
      if (seen.length === 4) done(seen);
    });
  });
  await client.put(A).value('live');
  const events = await complete;
  await watcher.cancel();
  assert.deepEqual(events, [
    [undefined, '1'],
    ['1', '2'],
    ['2', '3'],
    ['3', 'live'],
  ]);
}
