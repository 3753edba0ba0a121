/** Instances register under a lease, and a consumer follows the live ones. One shuts down, and one crashes. */

import { startCluster } from 'quorate/embedded';
import { QuorateClient } from 'quorate-client';

const cluster = await startCluster();

/** The client renews the lease in the background, which changes no key and wakes no watcher. */
async function register(name, address) {
  const client = new QuorateClient({ endpoints: cluster.endpoints });
  const lease = await client.lease({ ttl: '2s' });
  // A real instance would register again with a new lease, or exit.
  lease.signal.addEventListener('abort', () => console.log(`${name} is no longer registered`));
  await client.put(`services/api/${name}`, address, { lease });
  return { client, lease };
}

/** Yields the addresses of the live instances once they are loaded, and again after every change. */
async function* discover(prefix) {
  const addresses = new Map();
  let loaded = false;
  for await (const { type, key, value } of cluster.client.watch({ prefix, initial: true, progress: false })) {
    // A value is null if it was large and has changed again. The event for that change follows.
    if (type === 'put' && value === null) continue;
    if (type === 'put') addresses.set(`${key}`, `${value}`);
    if (type === 'delete' || type === 'expire') addresses.delete(`${key}`);
    if (type === 'reset') addresses.clear();
    if (type === 'reset' || type === 'synced') loaded = type === 'synced';
    if (loaded) yield [...addresses.values()].sort();
  }
}

const versions = discover('services/api/');
const printNext = async () => console.log(`instances: ${(await versions.next()).value.join(', ') || 'none'}`);

const first = await register('api-1', '10.0.0.1:8080');
await printNext();
const second = await register('api-2', '10.0.0.2:8080');
await printNext();

await first.lease.revoke(); // A clean shutdown removes the instance at once.
first.client.close();
await printNext();

second.client.close(); // Like a crash: renewal stops and the lease expires.
await printNext();

await cluster.close();
