/**
 * Uses etcd3, the client for Node.js, against running members.
 *
 * Usage: scenario.js HOST:PORT[,HOST:PORT...]. Prints one line per step that held, exits 1 at the first that does not. When it
 * prints "lose the first member", that one is to be killed, and a line on standard input says so.
 */
import { once } from 'node:events';
import { createInterface } from 'node:readline';

import { Etcd3, EtcdLockFailedError, Watcher } from 'etcd3';

const WAIT_MS = 20_000;

function check(step: string, holds: boolean, seen: unknown): void {
  if (!holds) throw new Error(`${step}: ${JSON.stringify(seen)}`);
  console.log(`ok ${step}`);
}

/** The next changes that a watcher sees, in order. */
function changes(watcher: Watcher, count: number): Promise<string[]> {
  return new Promise((resolve) => {
    const seen: string[] = [];
    const see = (change: string): void => {
      seen.push(change);
      if (seen.length === count) resolve(seen);
    };
    watcher.on('put', (row) => see(`put ${row.key}=${row.value}`));
    watcher.on('delete', (row) => see(`delete ${row.key}`));
  });
}

async function keysAndWatches(writer: Etcd3, reader: Etcd3): Promise<void> {
  const watcher = await reader.watch().prefix('/node/').create();
  const watched = changes(watcher, 4);
  await writer.put('/node/a').value('1');
  check('put through one member, get through another', (await reader.get('/node/a').string()) === '1', null);
  const swap = (from: string, to: string) =>
    writer.if('/node/a', 'Value', '==', from).then(writer.put('/node/a').value(to)).else(writer.get('/node/a')).commit();
  check('a transaction whose comparison holds', (await swap('1', '2')).succeeded, null);
  check('one whose comparison does not', !(await swap('1', '3')).succeeded, null);
  await writer.namespace('/node/').put('b').value('3');
  const all = await reader.getAll().prefix('/node/').strings();
  check('a prefix is listed', JSON.stringify(all) === '{"/node/a":"2","/node/b":"3"}', all);
  await writer.delete().key('/node/a');
  const seen = (await watched).join(', ');
  check('a watch sees all in order', seen === 'put /node/a=1, put /node/a=2, put /node/b=3, delete /node/a', seen);
  await watcher.cancel();
}

async function leases(writer: Etcd3, reader: Etcd3): Promise<void> {
  const lease = writer.lease(10);
  await lease.put('/node/leased').value('x');
  check('a lease is renewed', (await lease.keepaliveOnce()).TTL === '10', null);
  await lease.revoke();
  check('a revoked lease takes its key along', (await reader.get('/node/leased')) === null, null);
}

async function together(writer: Etcd3, reader: Etcd3): Promise<void> {
  await writer.lock('/node/lock').do(async () => {
    const rejected: unknown = await reader.lock('/node/lock').acquire().catch((error: unknown) => error);
    check('a taken lock is not had twice', rejected instanceof EtcdLockFailedError, rejected);
  });
  const lock = await reader.lock('/node/lock').acquire();
  check('a lock is given back', true, null);
  await lock.release();

  const add = (client: Etcd3) =>
    client.stm({ retries: 20 }).transact(async (tx) => {
      await tx.put('/node/count').value(Number((await tx.get('/node/count').string()) ?? 0) + 1);
    });
  await Promise.all([writer, reader, writer, reader].map(add));
  const count = await reader.get('/node/count').number();
  check('no software transaction is lost', count === 4, count);

  const campaign = writer.election('/node/election').campaign('here');
  await campaign.wait();
  const leader = await reader.election('/node/election').leader();
  check('a leader is elected and seen', leader === 'here', leader);
  await campaign.resign();
}

/** Asks again while a call fails: the client tries a lost member until it has failed three times, and then rests it for some seconds. */
async function soon<T>(call: () => PromiseLike<T>): Promise<T> {
  for (;;) {
    try {
      return await call();
    } catch (error: unknown) {
      console.log(`not yet: ${String(error)}`);
      await new Promise((resolve) => setTimeout(resolve, 200));
    }
  }
}

async function loss(hosts: string[]): Promise<void> {
  const all = new Etcd3({ hosts });
  const lease = all.lease(30);
  await lease.put('/node/lasting').value('x');
  const watcher = await all.watch().key('/node/after').create();
  const watched = changes(watcher, 1);

  const responses = createInterface({ input: process.stdin });
  console.log('lose the first member');
  await once(responses, 'line');
  responses.close();

  await soon(() => all.put('/node/after').value('x'));
  check('writes continue', true, null);
  check('nothing is lost', (await soon(() => all.get('/node/lasting').string())) === 'x', null);
  const seen = await watched;
  check('a watch continues', seen[0] === 'put /node/after=x', seen);
  check('a lease continues', (await soon(() => lease.keepaliveOnce())).TTL === '30', null);
  await soon(() => lease.revoke());
  all.close();
}

async function main(endpoints: string): Promise<void> {
  const hosts = endpoints.split(',').map((endpoint) => `http://${endpoint}`);
  const [writer, reader] = [new Etcd3({ hosts: hosts[0] }), new Etcd3({ hosts: hosts[hosts.length - 1] })];
  await keysAndWatches(writer, reader);
  await leases(writer, reader);
  await together(writer, reader);
  writer.close();
  reader.close();
  await loss(hosts);
}

setTimeout(() => {
  console.error('it hangs');
  process.exit(1);
}, 5 * WAIT_MS).unref();
main(process.argv[2]).then(
  () => process.exit(0),
  (error: unknown) => {
    console.error(error);
    process.exit(1);
  },
);
