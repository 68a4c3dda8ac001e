// A stock client with all endpoints, for one episode of the fault test (jepsen/src/faults/stock_clients.rs).

import { Etcd3 } from 'etcd3';
import { sleep, within } from './client.js';

const client = new Etcd3({ hosts: process.argv.slice(2) });

/** @param {number} seconds */
const put = (seconds) => within(seconds, client.put('node-client').value('').exec());

await put(20);
console.log('ready');
process.stdin.resume();
/** @type {Promise<boolean>[]} */
const calls = [];
for (; !process.stdin.readableEnded; await sleep(0.05)) {
  calls.push(
    put(2).then(
      () => false,
      () => true,
    ),
  );
}
const failures = (await Promise.all(calls)).filter(Boolean);
process.stdout.write(`${calls.length} ${failures.length}\n`, () => process.exit());
