/** Keeps an in-memory copy of the keys under `config/` up to date, also when a node stops. */
import { startCluster } from 'quorate/embedded';

const cluster = await startCluster();
const { client } = cluster;

/** Yields the whole configuration at once, and again after changes. A transaction is never half applied. */
async function* liveConfig(prefix) {
  for await (const state of client.snapshots({ prefix })) {
    yield Object.fromEntries([...state].map(([key, { value }]) => [key.slice(prefix.length), JSON.parse(value)]));
  }
}

const setLimits = (rate, burst) => client.txn().putJson('config/rate', rate).putJson('config/burst', burst).commit();

await setLimits(100, 150);
const versions = liveConfig('config/');
const printNext = async () => console.log(JSON.stringify((await versions.next()).value));
await printNext();

await cluster.stopNode('n1');
await setLimits(200, 300);
await printNext();

await client.putJson('config/maintenance', true);
await printNext();
await client.delete('config/maintenance');
await printNext();

await cluster.close();
