/**
 * The grpc-js client of the client matrix. It uses the grpc-js and the service definitions that etcd3 installs, but not etcd3 itself.
 *
 * Usage: matrix.js TARGET KEY [CERTIFICATE-DIRECTORY]
 */
import { ok } from 'node:assert';
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';

import { credentials, GrpcObject, loadPackageDefinition, ServiceClientConstructor } from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';

async function main(target: string, key: Buffer, certificates?: string): Promise<void> {
  const read = (name: string): Buffer => readFileSync(`${certificates}/${name}`);
  const security = certificates ? credentials.createSsl(read('ca.crt'), read('client.key'), read('client.crt')) : credentials.createInsecure();
  const api = loadPackageDefinition(loadSync(require.resolve('etcd3/proto/rpc.proto'))).etcdserverpb as GrpcObject;
  const kv = new (api.KV as ServiceClientConstructor)(target, security);
  const watch = new (api.Watch as ServiceClientConstructor)(target, security, { channelOverride: kv.getChannel() }).watch();
  const responses = watch[Symbol.asyncIterator]();

  watch.write({ createRequest: { key } });
  ok((await responses.next()).value.created, 'watch: not created');
  for (const text of ['first', '0123456789'.repeat(100_000), 'last']) {
    const value = Buffer.from(text);
    await promisify(kv.put).call(kv, { key, value });
    ok(value.equals((await promisify(kv.range).call(kv, { key })).kvs[0].value), 'get: wrong value');
    ok(value.equals((await responses.next()).value.events[0].kv.value), 'watch: wrong event');
  }
}

// Node.js also exits when a promise can no longer settle, which must not count as success.
process.exitCode = 1;
main(process.argv[2], Buffer.from(process.argv[3]), process.argv[4]).then(
  () => process.exit(0),
  (error) => {
    console.error(String(error));
    process.exit(1);
  },
);
