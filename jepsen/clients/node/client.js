// How the checks connect and wait: nothing takes longer than it may.

import { readFileSync } from 'node:fs';
import { Etcd3 } from 'etcd3';

export const PREFIX = 'clients/node/';

/** A client of one endpoint; `auth` is `{ username, password }` where the server asks for it. */
export function connect(endpoint, auth) {
  const seconds = (call) => (call.isStream ? {} : { deadline: Date.now() + 20_000 });
  const credentials = endpoint.startsWith('https://') ? files() : undefined;
  return new Etcd3({
    hosts: endpoint,
    credentials,
    auth,
    dialTimeout: 5_000,
    defaultCallOptions: seconds,
  });
}

/** What a server with TLS asks for. */
function files() {
  const [rootCertificate, certChain, privateKey] = ['CACERT', 'CERT', 'KEY'].map((name) =>
    readFileSync(process.env[`ETCDCTL_${name}`]),
  );
  return { rootCertificate, certChain, privateKey };
}

/** What `promise` comes to, or an error after so many seconds. */
export function within(seconds, promise) {
  let timer;
  const late = new Promise((_, reject) => {
    timer = setTimeout(() => reject(new Error(`not done after ${seconds} s`)), seconds * 1000);
  });
  return Promise.race([promise, late]).finally(() => clearTimeout(timer));
}

export const sleep = (seconds) => new Promise((done) => setTimeout(done, seconds * 1000));
