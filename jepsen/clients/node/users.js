// Users and roles: with them on, a user reaches the range of its role and nothing else.

import assert from 'node:assert/strict';

import { EtcdPermissionDeniedError } from 'etcd3';

import { connect, PREFIX } from './client.js';

const ROOT = { username: 'root', password: 'root of the test' };
const USER = { username: 'clients-node', password: 'secret' };
const RANGE = { prefix: `${PREFIX}users/` };

export async function users(client, endpoint) {
  await forget(client);
  await client.user('root').create(ROOT.password);
  await client.role('root').create();
  await client.role('root').addUser('root');
  await client.user(USER.username).create(USER.password);
  const role = await client.role(USER.username).create();
  await role.grant({ permission: 'Readwrite', range: client.range(RANGE) });
  await role.addUser(USER.username);

  const root = connect(endpoint, ROOT);
  const user = connect(endpoint, USER);
  await client.auth.authEnable();
  try {
    await user.put(`${RANGE.prefix}a`).value('mine');
    assert.equal(await user.get(`${RANGE.prefix}a`), 'mine');
    await assert.rejects(user.put(`${PREFIX}a`).value('not mine').exec(), EtcdPermissionDeniedError);
    await assert.rejects(client.get(`${RANGE.prefix}a`).exec(), /user name is empty/);
  } finally {
    await root.auth.authDisable();
    user.close();
    root.close();
  }
  await forget(client);
}

/** Deletes the users and roles of this check that are there. */
async function forget(client) {
  const ours = ({ name }) => name === 'root' || name === USER.username;
  for (const user of (await client.getUsers()).filter(ours)) await user.delete();
  for (const role of (await client.getRoles()).filter(ours)) await role.delete();
}
