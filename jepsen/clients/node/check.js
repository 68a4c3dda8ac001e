// The stock Node.js client (etcd3) against one endpoint: one line per check, exit code 1 at the first failure.
//
// A check is a function that throws when something is not as it should be, or says why it was skipped. It has the
// same name as with the other clients.

import { connect, within } from './client.js';
import { compaction, del, put, range, txn } from './kv.js';
import { lease } from './lease.js';
import { election, lock } from './locks.js';
import { alarms, defragment, hash, moveLeader, snapshot, status } from './maintenance.js';
import { members } from './members.js';
import { users } from './users.js';
import { watch } from './watch.js';

const checks = {
  put,
  range,
  txn,
  watch,
  delete: del,
  lease,
  compaction,
  lock,
  election,
  status,
  hash,
  snapshot,
  defragment,
  'move-leader': moveLeader,
  alarms,
  members,
  users,
};

const endpoint = process.argv[2];
if (endpoint === undefined) {
  console.error('usage: node check.js <endpoint>, e.g. 127.0.0.1:2379');
  process.exit(2);
}
const client = connect(endpoint);
for (const [name, check] of Object.entries(checks)) {
  try {
    const skipped = await within(60, check(client, endpoint));
    console.log(skipped ? `skip ${name}: ${skipped}` : `ok ${name}`);
  } catch (error) {
    console.error(`FAIL ${name}:`, error);
    process.exit(1);
  }
}
client.close();
process.exit(); // a lease that was revoked while it was being renewed leaves a timer in the library
