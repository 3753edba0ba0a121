/**
 * Damages the table files of a running node, and reads through that node without retries. `QUORATE_E2E_DAMAGES` sets
 * the number of random damages.
 */
import { existsSync, readdirSync, readFileSync, statSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeEach, expect, it } from 'vitest';
import { jsonOf, keyPath, rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { Lehmer } from '../kv/storage/engine/level-image.ts';
import { blocksOf, damageAtRandom, needsPatchedLevelDb, overwrite, TABLE_PARTS } from '../support/table-damage.ts';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { noise } from './support/noise.ts';
import { outputOf, runOn } from './support/test-cluster.ts';

const DAMAGES = Number(process.env['QUORATE_E2E_DAMAGES'] ?? 1);
/** Keys and values are incompressible, so that they appear verbatim in the tables. */
const KEYS = Array.from({ length: 2_000 }, (_, i) => `k/${noise(i + 1, 12).toString('base64url')}`).sort();
const valueAt = (i: number): string => noise(10_000 + i, 448).toString('base64');

let cluster: LocalCluster;
let victim: LocalNode;
/** The victim's largest table. LevelDB has opened it, but its rows are in no cache. */
let table: string;

beforeEach(needsPatchedLevelDb);
beforeEach(async () => {
  if (cluster === undefined) {
    cluster = await LocalCluster.start({ shards: 1 });
    const client = cluster.connect({ timeoutMs: 60_000 });
    await Promise.all(KEYS.map((key, i) => client.put(key, valueAt(i))));
  }
  victim = cluster.node('n3');
  await outputOf(cluster, ['compact']);
  await cluster.kill(victim, 'SIGTERM');
  await cluster.whenReady(victim);
  await cluster.whenHealthy();
  await rawRequest(victim.http, keyPath(KEYS[0]!));
  const state = join(victim.dataDir, 'state');
  table = readdirSync(state, { recursive: true, encoding: 'utf8' })
    .filter((name) => /^g1-.*\.ldb$/.test(name))
    .map((name) => join(state, name))
    .sort((a, b) => statSync(b).size - statSync(a).size)[0]!;
});
afterAll(() => cluster?.close());

async function expectRightValues(): Promise<void> {
  const queue = KEYS.entries();
  const reader = async (): Promise<void> => {
    for (const [i, key] of queue) {
      const { status, body } = await rawRequest(victim.http, `${keyPath(key)}&timeout=30s`);
      expect(`${status} ${body}`, key).toBe(`200 ${valueAt(i)}`);
    }
  };
  await Promise.all(Array.from({ length: 16 }, reader));
}

async function expectRightList(): Promise<void> {
  const listed: string[] = [];
  for (let next: string | null = ''; next !== null;) {
    const response = await rawRequest(
      victim.http,
      `/v1/kv?prefix=k/&limit=500&timeout=30s${next && `&cursor=${next}`}`,
    );
    expect(response.status, `${response.body}`).toBe(200);
    const page = jsonOf<{ items: { key: string }[]; cursor?: string }>(response);
    listed.push(...page.items.map(({ key }) => key));
    next = page.cursor ?? null;
  }
  expect(listed).toEqual(KEYS);
}

async function expectRebuild(): Promise<void> {
  await until('the damaged table to be deleted', 60_000, async () => !existsSync(table));
  await cluster.whenHealthy();
  expect(cluster.running).toHaveLength(3);
}

/** Flips a bit in the last byte of a record's key, and returns the key. */
function damageKey(): string {
  const bytes = readFileSync(table);
  for (let i = KEYS.length / 2; i < KEYS.length; i++) {
    const valueOffset = bytes.indexOf(valueAt(i));
    const at = bytes.lastIndexOf(KEYS[i]!.slice(-8), valueOffset) + 7;
    if (valueOffset < 0 || valueOffset - at > 100) continue;
    overwrite(table, at, Buffer.of(bytes[at]! ^ 1));
    return KEYS[i]!;
  }
  throw new Error(`no record is stored verbatim in ${table}`);
}

const create = (key: string) =>
  rawRequest(victim.http, `${keyPath(key)}&timeout=30s`, {
    method: 'PUT',
    body: 'x',
    headers: { 'If-None-Match': '*' },
  });

it('returns the value of a key with a flipped bit, and rebuilds the replica', async () => {
  const key = damageKey();
  await expectRightValues();
  expect((await create(key)).status).toBe(412);
  await expectRebuild();
});

it('stops a replica that meets the damage while it applies a conditional write', async () => {
  expect((await create(damageKey())).status).toBe(412);
  await expectRebuild();
  await outputOf(cluster, ['verify', '--watch']);
});

it('keeps the node running if a table is truncated', async () => {
  truncateSync(table, 10_000);
  await expectRightList();
  await expectRightValues();
  await expectRebuild();
});

it('finds every key after the filter of an open table is erased', async () => {
  const { offset, end } = blocksOf(table, 'filter')[0]!;
  overwrite(table, offset, Buffer.alloc(end - offset - 10));
  await expectRightValues();
});

it.each(Array.from({ length: DAMAGES }, (_, i) => i))('gives no wrong answer after random damage %i', async (i) => {
  damageAtRandom(table, TABLE_PARTS[i % 3]!, new Lehmer(1 + 7_919 * i));
  for (const read of i % 2 ? [expectRightValues, expectRightList] : [expectRightList, expectRightValues]) await read();
  // Reads do not notice damage to the parts of a table that LevelDB keeps in memory.
  await runOn(cluster, ['verify', '--repair']);
  await cluster.whenHealthy();
});
