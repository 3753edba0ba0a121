/** Writes the data of feature level 6 for a fixture, and checks it. */
import assert from 'node:assert/strict';
import { jsonOf, rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import { keysNamed } from '../support/keys.ts';
import type { FixtureCluster, Phase } from './fixture.ts';

const QUOTA_BYTES = 1_000;
const FIRST = '1'.padStart(20, '0');

const send = async <T>({ cluster }: FixtureCluster, path: string, options: Parameters<typeof rawRequest>[2] = {}) =>
  jsonOf<T>(await rawRequest(cluster.endpoints[0]!, path, options));

const batch = (started: FixtureCluster, ops: readonly object[]) =>
  send<{ results: { status: number; value?: string }[] }>(started, '/v1/batch', {
    method: 'POST',
    body: JSON.stringify({ ops }),
  });

const rejects = (call: Promise<unknown>, code: string): Promise<void> => assert.rejects(call, { code });

/** A batch whose records share a row, and a range deletion. Repeating them returns the same, and changes nothing. */
export async function writeLevel6Once(started: FixtureCluster, phase: Phase): Promise<void> {
  const increments = keysNamed(`${phase}-packed/`, 20).map((key) => ({ op: 'incr', key, idempotency_key: phase }));
  const { results } = await batch(started, increments);
  assert.deepEqual(new Set(results.map(({ value }) => value)), new Set(['1']));
  const deletion = { method: 'DELETE', headers: { 'Idempotency-Key': `${phase}-range` } };
  assert.deepEqual(await send(started, `/v1/kv?prefix=${phase}-range/`, deletion), { deleted: 2, more: false });
}

export async function writeLevel6(started: FixtureCluster, phase: Phase): Promise<void> {
  const { client } = started;
  for (const name of ['a', 'b']) await client.put(`${phase}-range/${name}`, 'deleted');
  await writeLevel6Once(started, phase);
  await client.put(`${phase}-range/a`, 'newer');

  const log = client.log(`{${phase}-events}`);
  for (const value of ['a', 'b']) await log.append(value);
  const listed = `/v1/kv?prefix=%7B${phase}-events%7D/`;
  const [{ log_stamp }] = (await send<{ items: [{ log_stamp: string }] }>(started, listed)).items;
  const copy = await batch(started, [{ op: 'put', key: `{${phase}-copy}/${FIRST}`, value: 'a', log_stamp }]);
  assert.equal(copy.results[0]!.status, 201);
  await log.consume('count', (_, tx) => tx.incr(`${phase}-consumed`), { follow: false });
  await log.append('c');
  await log.trim(2);

  await client.admin.putRole(`${phase}-appender`, [{ prefix: `{${phase}-events}`, access: 'append' }]);
  await client.admin.setQuota(`${phase}-limited/`, QUOTA_BYTES);
  const { epoch } = await client.admin.request('GET /v1/read-only-prefixes', {});
  const readOnly = { prefix: btoa(`${phase}-mirrored/`), read_only: true, if_epoch: epoch };
  await client.admin.request('PUT /v1/read-only-prefixes', readOnly);
}

/** Checks what the data directories, the backup and the restore points all have. */
export async function expectLevel6Phase({ client }: FixtureCluster, phase: Phase): Promise<void> {
  assert.equal(String((await client.get(`${phase}-range/a`))?.value), 'newer');
  const log = client.log(`{${phase}-events}`);
  assert.deepEqual(await log.info(), { first: '2', last: '3', consumers: [{ name: 'count', position: '2', lag: 1 }] });
  await log.consume('count', (_, tx) => tx.incr(`${phase}-consumed`), { follow: false });
  assert.equal((await client.getJson(`${phase}-consumed`))?.value, 3);
  const [copied] = await Array.fromAsync(client.log(`{${phase}-copy}`).read());
  assert(copied?.appendedAt instanceof Date && String(copied.value) === 'a');
  assert.equal((await client.admin.role(`${phase}-appender`))?.grants[0]?.access, 'append');
  await rejects(client.put(`${phase}-limited/key`, Buffer.alloc(2 * QUOTA_BYTES)), 'quota_exceeded');
}

/** Only the data directories keep this. */
export const expectReadOnly = ({ client }: FixtureCluster, phase: Phase): Promise<void> =>
  rejects(client.put(`${phase}-mirrored/key`, 'v'), 'read_only');
