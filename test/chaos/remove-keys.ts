/** Deletes a run's keys from an external cluster. */
import { QuorateClient } from '../../src/kv/client/index.js';

const CONCURRENCY = 16;

export async function removeKeys(endpoints: readonly string[], prefix: string): Promise<void> {
  const client = new QuorateClient({ endpoints });
  try {
    for await (const page of client.listPages({ prefix, limit: 500, keysOnly: true })) {
      for (let i = 0; i < page.length; i += CONCURRENCY) {
        await Promise.all(page.slice(i, i + CONCURRENCY).map(({ key }) => client.delete(key)));
      }
    }
  } finally {
    client.close();
  }
}
