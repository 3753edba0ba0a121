/** Leases that end while one of their shards is unavailable. Each case throws if the lease still gets or keeps a lock. */
import { equal } from 'node:assert/strict';
import type { PlainClient } from './plain-client.ts';

export interface Outage {
  readonly client: PlainClient;
  /** Unused keys in a shard that stays available, and in the shard that `begin` makes unavailable. */
  readonly upKey: string;
  readonly downKey: string;
  begin(): Promise<unknown>;
  /** Does not wait until the shard serves again. */
  end(): Promise<unknown>;
}

type Ending = 'revoked' | 'expired';
const TTL = { revoked: '1h', expired: '3s' };

/** Resolves once the lease has ended, which is long before its keys are deleted. */
async function revoke(client: PlainClient, lease: string): Promise<void> {
  const line = `DELETE /v1/leases/${lease}?timeout=1s`;
  for (let text = ''; !/has ended|"deleted"/.test(text);) ({ text } = await client.send({ line }));
}

/** Returns the status of a request that waits at the end of the queue. */
async function enqueue(client: PlainClient, lock: string, lease: string) {
  const line = `POST /v1/locks/${lock}?lease=${lease}&keep_place=true`;
  await client.status(line);
  return { status: client.status(`${line}&wait=25s`).catch(() => 0) };
}

const waiter = (ending: Ending) => async (outage: Outage) => {
  const { client, upKey: lock, downKey } = outage;
  const [holder, live] = [await client.grant(lock), await client.grant(lock)];
  await client.acquire(lock, holder);
  const ended = await client.grant(lock, TTL[ending]);
  await client.status(`PUT /v1/kv/${downKey}?lease=${ended}`);
  const waits = [await enqueue(client, lock, ended), await enqueue(client, lock, live)];
  await outage.begin();
  if (ending === 'revoked') await revoke(client, ended);
  else await waits[0]!.status;
  equal(await client.status(`POST /v1/leases/${ended}/renew`), 404, 'the lease has not ended');
  await client.status(`DELETE /v1/locks/${lock}?lease=${holder}`);
  equal(await waits[0]!.status, 404, 'an ended lease was granted a lock');
  equal(await waits[1]!.status, 200, 'an ended lease blocks a live waiter');
};

const holder = (ending: Ending) => async (outage: Outage) => {
  const { client, upKey: lock, downKey } = outage;
  const [live, ended] = [await client.grant(lock), await client.grant(lock, TTL[ending])];
  const token = await client.acquire(lock, ended);
  await client.status(`PUT /v1/kv/${downKey}?lease=${ended}`);
  const wait = await enqueue(client, lock, live);
  await outage.begin();
  if (ending === 'revoked') await revoke(client, ended);
  equal(await wait.status, 200, 'an ended lease blocks a live waiter');
  equal(await client.passesFence(lock, token), false, 'an ended lease passed a fence');
};

export const ENDED_LEASES: Record<string, (outage: Outage) => Promise<void>> = {
  'a revoked waiter with a key on that shard': waiter('revoked'),
  'an expired waiter with a key on that shard': waiter('expired'),
  'a revoked holder with a key on that shard': holder('revoked'),
  'an expired holder with a key on that shard': holder('expired'),

  async 'a revoked holder of a lock on that shard'({ client, upKey, downKey: lock, begin, end }) {
    const ended = await client.grant(upKey);
    const token = await client.acquire(lock, ended);
    await begin();
    await revoke(client, ended);
    equal(await client.status(`POST /v1/leases/${ended}/renew`), 404, 'the lease has not ended');
    await end();
    equal(await client.passesFence(lock, token), false, 'an ended lease passed a fence');
  },

  async 'a revoked waiter for a lock on that shard'({ client, upKey, downKey: lock, begin, end }) {
    const [holder, ended, live] = [await client.grant(upKey), await client.grant(upKey), await client.grant(upKey)];
    await client.acquire(lock, holder);
    const waits = [await enqueue(client, lock, ended), await enqueue(client, lock, live)];
    await begin();
    await revoke(client, ended);
    await end();
    await client.status(`DELETE /v1/locks/${lock}?lease=${holder}&timeout=20s`);
    equal(await waits[0]!.status, 404, 'an ended lease was granted a lock');
    equal(await waits[1]!.status, 200, 'an ended lease blocks a live waiter');
  },
};
