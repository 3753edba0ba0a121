import { expect, test, vi } from 'vitest';
import { type AdminClient, QuorateClient } from '../../../src/kv/client/index.js';

test.each(['reshard', 'request', 'whoami'] as const)('forwards client.%s to client.admin', async (name) => {
  const client = new QuorateClient({ endpoints: ['http://n1'] });
  // This compiles only if every alias has the type of its method.
  const aliases: Pick<AdminClient, keyof AdminClient & keyof QuorateClient> = client;
  const method = vi.spyOn(client.admin, name).mockResolvedValue('result' as never);
  expect(await Reflect.apply(aliases[name], client, [1, 2])).toBe('result');
  expect(method).toHaveBeenCalledWith(1, 2);
  expect(method.mock.contexts[0]).toBe(client.admin);
});
