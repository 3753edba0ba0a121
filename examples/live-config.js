/** Keeps an in-memory copy of the keys under `config/` up to date, also when a node stops. */
import { startCluster } from 'quorate/embedded';

const cluster = await startCluster();
const { client } = cluster;

/** Yields the whole configuration once it is loaded, and again after every change. */
async function* liveConfig(prefix) {
  const config = new Map();
  let loaded = false;
  for await (const { type, key, value } of client.watch({ prefix, initial: true })) {
    const name = key?.toString().slice(prefix.length);
    if (type === 'put' && value !== null) config.set(name, JSON.parse(value));
    if (type === 'delete' || type === 'expire') config.delete(name);
    if (type === 'reset') config.clear();
    if (type === 'reset' || type === 'synced') loaded = type === 'synced';
    if (loaded) yield Object.fromEntries(config);
  }
}

await client.putJson('config/rateLimit', 100);
const versions = liveConfig('config/');
const printNext = async () => console.log(JSON.stringify((await versions.next()).value));
await printNext();

await cluster.stopNode('n1');
await client.updateJson('config/rateLimit', (limit) => limit * 2);
await printNext();

await client.putJson('config/maintenance', true, { ttl: '1s' });
await printNext();
await printNext(); // The flag has expired.

await cluster.close();
