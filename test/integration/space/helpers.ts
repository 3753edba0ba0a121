/** What the tests of quotas and full disks share. */
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import type { simulate } from '../client/tapped-client.ts';

export type Scene = Parameters<Parameters<typeof simulate>[0]>[0];

/** Resolves to `ok`, or to the reason or code of the error. */
export const outcomeOf = (call: PromiseLike<unknown>): PromiseLike<string> =>
  call.then(
    () => 'ok',
    (error) => error.problem?.reason ?? error.code ?? Promise.reject(error),
  );

/** Returns the bytes of the keys and values under a prefix, by listing them. */
export async function listedBytes(client: QuorateClient, prefix: string): Promise<number> {
  let bytes = 0;
  for await (const { key, value } of client.list({ prefix })) bytes += key.length + value!.length;
  return bytes;
}

/** The deletion of the quota recipe in docs/applications/modelling.md. */
export const deleteAndDecrement = (client: QuorateClient, file: string, counter: string) =>
  client.transact(async (tx) => {
    tx.incr(counter, -(await tx.get(file))!.value.length);
    tx.delete(file);
    return true;
  });
