// Leases: grant, keepalive, what is left of one, all of them, revoke.

import assert from 'node:assert/strict';
import { once } from 'node:events';

import { PREFIX, sleep } from './client.js';

const LEASED = `${PREFIX}leased`;

export async function lease(client) {
  const lease = client.lease(2, { autoKeepAlive: true });
  await lease.put(LEASED).value('x');
  const ID = await lease.grant();
  await once(lease, 'keepaliveSucceeded');
  await sleep(2.5);
  const left = await client.leaseClient.leaseTimeToLive({ ID, keys: true });
  assert.ok(Number(left.TTL) > 0, `a lease alive after its time: ${left.TTL}`);
  assert.deepEqual(left.keys.map(String), [LEASED]);
  const { leases } = await client.leaseClient.leaseLeases();
  assert.ok(
    leases.some((one) => one.ID === ID),
    'the lease among all',
  );
  await lease.revoke();
  assert.equal(await client.get(LEASED), null);
}
