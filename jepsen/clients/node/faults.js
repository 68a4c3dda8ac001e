// Watches and locks under faults. It prints a line for each observation, and ../faults/run counts the lines.

import { setTimeout as sleep } from 'node:timers/promises';
import { Etcd3, EtcdLockFailedError } from 'etcd3';

let acknowledged = 0;
let seen = 0;
let holders = 0;

function note(happened, what) {
  if (happened) console.log(what);
  return happened;
}

async function put(client) {
  const before = await client.put('watched').value('').getPrevious();
  const version = Number(before.version ?? 0) + 1;
  note(version <= acknowledged, 'SERVER: lost writes');
  acknowledged = version;
  console.log('put: acknowledged');
}

async function watch(client) {
  const got = await client.get('watched').exec();
  if (got.kvs.length === 0) return;
  seen = Number(got.kvs[0].version);
  let next = Number(got.header.revision) + 1;
  let skipped = false;
  const watcher = client.watch().key('watched').startRevision(String(next)).watcher();
  // The library also takes its next revision from the answer to a creation, which comes before the older events.
  watcher.on('connecting', (request) => (skipped = Number(request.start_revision) > next));
  watcher.on('data', (response) => (next = Number(response.header.revision) + 1));
  watcher.on('disconnected', () => console.log('watch: disconnections'));
  watcher.on('put', (kv) => {
    const step = Number(kv.version) - seen;
    note(step > 1, skipped ? 'watch: gaps, because the library asked for a later revision' : 'SERVER: gaps');
    note(step === 0, 'SERVER: duplicates');
    note(step < 0, 'SERVER: disorder');
    seen = Number(kv.version);
    skipped = false;
    console.log('watch: events');
  });
  const error = await new Promise((resolve) => watcher.on('error', resolve));
  console.log(`watch: ended with "${error.message}"`);
}

async function writeFenced(client, token) {
  const done = await client
    .if('lock', 'Create', '==', token)
    .then(client.get('fenced'), client.put('fenced').value(token))
    .commit();
  if (note(!done.succeeded, 'fence: refused')) return;
  const [before] = done.responses[0].response_range.kvs;
  note(Number(before?.value) > token, 'SERVER: fenced writes out of order');
  console.log('fence: accepted');
}

async function lock(client) {
  const mutex = client.lock('lock').ttl(3);
  await mutex.do(async () => {
    note(++holders > 1, 'lock: overlaps');
    console.log('lock: held');
    try {
      // The library does not tell the revision of its key.
      const [key] = (await client.get('lock').exec()).kvs;
      if (note(key?.lease !== (await mutex.leaseId()), 'lock: gone at the first read')) return;
      for (let writes = 0; writes < 5; writes++) {
        await sleep(100);
        await writeFenced(client, Number(key.create_revision));
      }
    } finally {
      holders--;
    }
  });
}

async function repeat(work) {
  // Without pings, a watch waits on a half-open connection.
  const grpcOptions = { 'grpc.keepalive_time_ms': 10_000 };
  const client = new Etcd3({ hosts: process.env.ETCD_ENDPOINTS.split(','), grpcOptions });
  for (;;) {
    try {
      await work(client);
    } catch (error) {
      // The library does not wait for a lock.
      console.log(`${work.name}: ${error instanceof EtcdLockFailedError ? 'busy' : error.constructor.name}`);
    }
    await sleep(100);
  }
}

// The library throws in its own callbacks, where no caller can catch the error.
process.on('uncaughtException', (error) => {
  console.log(`library: uncaught ${error.constructor.name}`);
  console.error(error);
});

[put, watch, lock, lock].forEach(repeat);
await sleep(1000 * Number(process.argv[2]));
// The faults go on, so the watch gets 30 seconds to catch up.
const goal = acknowledged;
for (let tries = 0; tries < 300 && seen < goal; tries++) await sleep(100);
note(seen < goal, 'watch: hangs');
process.exit(0);
