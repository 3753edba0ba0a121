/** Allows each user three requests per window, across all web servers. A decision costs one request to the cluster. */
import { setTimeout as sleep } from 'node:timers/promises';
import { startCluster } from 'quorate/embedded';

const cluster = await startCluster();
const { client } = cluster;

/** Returns 0 if the request may proceed, or else the milliseconds for a Retry-After header. */
async function delayFor(user) {
  // The first request creates the counter and starts the window. Later ones do not extend it.
  const { value, expiresInMs } = await client.incr(`requests/${user}`, 1, { ttl: '2s' });
  return value <= 3 ? 0 : expiresInMs;
}

const delays = await Promise.all(Array.from({ length: 5 }, () => delayFor('ada')));
console.log(`ada: ${delays.filter((delayMs) => delayMs === 0).length} of 5 allowed`);
console.log(`bob: ${(await delayFor('bob')) === 0 ? 'allowed' : 'rejected'}`);

await sleep(Math.max(...delays) + 1);
console.log(`ada, after waiting: ${(await delayFor('ada')) === 0 ? 'allowed' : 'rejected'}`);

await cluster.close();
