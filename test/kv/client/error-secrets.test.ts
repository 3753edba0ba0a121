/** Applications log the client's errors whole, so no part of an error may hold a password. */
import { inspect } from 'node:util';
import { expect, it } from 'vitest';
import { QuorateClient } from '../../../src/kv/client/index.ts';

async function errorOf(endpoint: string): Promise<unknown> {
  const send = async () => ({ status: 403, headers: {}, body: Buffer.of() });
  const client = new QuorateClient({ endpoints: [endpoint], send, direct: false, timeoutMs: 50 });
  return client.get('k').finally(() => client.close());
}

it.each(['http://ada:hunter2@proxy', 'http://ada:my hunter2@proxy', 'ada:hunter2@proxy'])(
  'names the host of %s, but not its password',
  async (endpoint) => {
    const logged = await errorOf(endpoint).catch((error: unknown) => inspect(error));
    expect(logged).toContain('…@proxy');
    expect(logged).not.toContain('hunter2');
  },
);
