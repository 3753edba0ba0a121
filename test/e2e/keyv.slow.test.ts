/** Runs Keyv's own test suite against the adapter and a real cluster. */
import keyvTestSuite, { keyvIteratorTests } from '@keyv/test-suite';
import { Keyv } from 'keyv';
import * as vitest from 'vitest';
import { KeyvQuorate, QuorateClient } from '../../src/kv/client/index.js';
import { startCluster } from './support/embedded.js';

const cluster = await startCluster();
const client = new QuorateClient({ endpoints: cluster.endpoints });
vitest.afterAll(() => {
  client.close();
  return cluster.close();
});

keyvTestSuite(vitest, Keyv, () => new KeyvQuorate(client));
keyvIteratorTests(vitest, Keyv, () => new KeyvQuorate(client));

vitest.test('expires entries on the server, and clears no namespace with a longer name', async () => {
  const outer = new Keyv(new KeyvQuorate({ endpoints: cluster.endpoints }), { namespace: 'a' });
  const inner = new Keyv(new KeyvQuorate(client), { namespace: 'a/b' });
  await inner.set('k', 1, 60_000);
  await outer.clear();
  await outer.disconnect();
  vitest.expect((await client.get('keyv/a%2Fb/a/b:k'))?.expiresInMs).toBeGreaterThan(0);
});
