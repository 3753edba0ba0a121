/**
 * Starts the current build on data directories that commit d765518 wrote.
 *
 * The archive holds three nodes that were killed with SIGKILL after a finished reshard (p1), with a second one (p2)
 * paused midway. Its `expected.json` records the old build's last responses. Never regenerate it with a newer build.
 */
import { execFileSync } from 'node:child_process';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { runCli } from '../kv/cli/run-cli.js';
import { LocalCluster } from './support/local-cluster.js';
import { jsonOf, rawRequest } from './support/raw-http.js';
import { controlPlan, waitForPlan } from './support/resharding.js';

const ARCHIVE = join(import.meta.dirname, 'fixtures/d765518.tar.gz');
const ALL_KEYS = '/v1/kv?prefix=data/&limit=1000';
const expected: {
  writtenAtMs: number;
  expiresAtMs: Record<string, number>;
  responses: Record<string, object>;
} = JSON.parse(execFileSync('tar', ['xzOf', ARCHIVE, 'expected.json'], { encoding: 'utf8' }));

let cluster: LocalCluster;
beforeAll(async () => {
  cluster = await LocalCluster.start({
    prepare: ({ id, dataDir }) => void execFileSync('tar', ['xzf', ARCHIVE, '-C', dirname(dataDir), id]),
  });
}, 60_000);
afterAll(() => cluster.close());

const get = (path: string) => rawRequest(cluster.endpoints[0]!, path);

it.each(Object.entries(expected.responses))('returns what the old build returned for %s', async (path, response) => {
  expect(jsonOf(await get(path))).toMatchObject(response);
});

it('keeps the balance settings', async () => {
  expect(jsonOf(await get('/v1/admin/balance'))).toMatchObject({ limit_percent: 55, hold_s: 333 });
});

it.each(Object.entries(expected.expiresAtMs))('keeps the expiry time of %s', async (key, expiresAtMs) => {
  const remainingMs = Number((await get(`/v1/kv/${key}`)).headers['x-quorate-expires-in']);
  // Cluster time never goes back, even on a machine whose clock is earlier than the archive.
  const clusterTimeMs = Math.max(Date.now(), expected.writtenAtMs);
  expect(Math.abs(clusterTimeMs + remainingMs - expiresAtMs)).toBeLessThan(60_000);
});

it('finishes the paused plan, with the same keys and equal replicas', { timeout: 90_000 }, async () => {
  await controlPlan(cluster, 'p2', 'resume');
  expect(await waitForPlan(cluster, 'p2')).toMatchObject({ state: 'done' });
  expect(jsonOf(await get(ALL_KEYS))).toMatchObject(expected.responses[ALL_KEYS]!);
  const verified = await runCli(['verify', '--watch', '--endpoints', cluster.endpoints.join()]);
  expect(verified.exit, verified.out + verified.err).toBe(0);
});
