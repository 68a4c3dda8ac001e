// Locks and elections, as this library makes them of leases, transactions and watches.

import assert from 'node:assert/strict';
import { once } from 'node:events';

import { EtcdLockFailedError } from 'etcd3';

import { PREFIX } from './client.js';

export async function lock(client) {
  const name = `${PREFIX}lock`;
  await client
    .lock(name)
    .ttl(10)
    .do(async () => {
      await assert.rejects(client.lock(name).acquire(), EtcdLockFailedError);
    });
  await client.lock(name).do(() => {});
}

export async function election(client) {
  const election = client.election(`${PREFIX}election`, 10);
  const first = election.campaign('first');
  await once(first, 'elected');
  const second = election.campaign('second');
  await second.getCampaignKey();
  assert.equal(await election.leader(), 'first');
  await first.proclaim('still first');
  assert.equal(await election.leader(), 'still first');
  const won = once(second, 'elected');
  await first.resign();
  await won;
  assert.equal(await election.leader(), 'second');
  await second.resign();
}
