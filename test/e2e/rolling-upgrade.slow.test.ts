/** Upgrades a cluster of real processes from a build of commit d765518, one node at a time and under load. */
import { resolve } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { runCli } from '../kv/cli/run-cli.js';
import { CONSISTENT, checkByReads } from './support/consistency.js';
import { keysNamed } from './support/keys.js';
import { fill, Load, newHistory } from './support/load.js';
import { LocalCluster, until } from './support/local-cluster.js';
import { startReshard, waitForPlan } from './support/resharding.js';

const OLD_BUILD = process.env['QUORATE_E2E_OLD_BUILD'] ?? '';

/** One request for each API of feature level 1. */
const NEW_REQUESTS: readonly (readonly [path: string, init: RequestInit])[] = [
  ['/v1/kv/counter?op=incr', { method: 'POST' }],
  ['/v1/kv/counter?op=touch&ttl=1h', { method: 'POST' }],
  ['/v1/watch?key=counter', {}],
  ['/v1/txn', { method: 'POST', body: JSON.stringify({ success: ['a', 'b'].map((key) => ({ op: 'incr', key })) }) }],
];

async function statusesOfNewRequests(endpoint: string): Promise<number[]> {
  const statuses: number[] = [];
  for (const [path, init] of NEW_REQUESTS) {
    const response = await fetch(endpoint + path, init);
    await response.body?.cancel();
    statuses.push(response.status);
  }
  return statuses;
}

it('fails no request during a rolling upgrade and its finalization', { timeout: 230_000 }, async ({ skip }) => {
  skip(OLD_BUILD === '', 'set QUORATE_E2E_OLD_BUILD to a built checkout of commit d765518');
  const builds = new Map<string, 'old' | 'new'>();
  const cluster = await LocalCluster.start({
    launch: (id) => (builds.get(id) === 'new' ? {} : { main: resolve(OLD_BUILD, 'dist/kv/cli/main.js') }),
  });
  onTestFinished(() => cluster.close());
  const { endpoints } = cluster;
  const keys = keysNamed('upgrade/', 300);
  const history = newHistory();
  await fill(endpoints, keys, history);
  const load = Load.start({ endpoints, safe: 8, plain: 0, keys, history, pauseMs: 20 });
  onTestFinished(() => load.stop());

  const cli = (id: string, ...args: string[]) => runCli([...args, '--endpoints', cluster.node(id).http]);
  async function restart(id: string, build: 'old' | 'new'): Promise<void> {
    await cluster.kill(cluster.node(id), 'SIGTERM');
    builds.set(id, build);
    await cluster.whenReady(cluster.node(id));
    const { acknowledged } = load;
    await until('more writes', 30_000, async () => load.acknowledged > acknowledged + 50);
  }
  async function reshardAndVerify(shards: number, verifier: string): Promise<void> {
    const { id } = await startReshard(cluster, shards);
    expect(await waitForPlan(cluster, id)).toMatchObject({ state: 'done' });
    const verified = await cli(verifier, 'verify', '--watch');
    expect(verified.exit, verified.out + verified.err).toBe(0);
  }
  /** A node transfers its leaderships when it stops, so restarting the leader passes the controller on. */
  async function leadControllerFrom(build: 'old' | 'new'): Promise<void> {
    for (;;) {
      const { id } = await cluster.leaderOf('controller');
      const current = builds.get(id) ?? 'old';
      if (current === build) return;
      await restart(id, current);
    }
  }

  await restart('n1', 'new');
  // A retry is recognized whichever build receives it.
  const write = { method: 'PUT', body: 'v', headers: { 'Idempotency-Key': 'once', 'If-None-Match': '*' } };
  for (const endpoint of endpoints) expect((await fetch(`${endpoint}/v1/kv/retried?ttl=1h`, write)).status).toBe(201);
  await leadControllerFrom('old');
  await reshardAndVerify(3, 'n3');
  await restart('n2', 'new');
  await leadControllerFrom('new');
  expect(await statusesOfNewRequests(endpoints[0]!)).toEqual(NEW_REQUESTS.map(() => 409));
  expect(await cli('n3', 'upgrade', 'finalize')).toMatchObject({
    exit: 1,
    err: expect.stringContaining('n3 runs an older build'),
  });
  await reshardAndVerify(2, 'n1');

  // Until finalization, a node can be rolled back.
  await restart('n1', 'old');
  for (const id of ['n1', 'n3']) await restart(id, 'new');
  expect((await cli('n3', 'status')).out).toContain("run 'quorate upgrade finalize'");
  const finalized = await cli('n3', 'upgrade', 'finalize');
  expect(finalized.out, finalized.err).toContain('the cluster is at feature level 1');
  for (const endpoint of endpoints) expect(await statusesOfNewRequests(endpoint)).toEqual(NEW_REQUESTS.map(() => 200));
  expect(await (await fetch(`${endpoints[0]}/metrics`)).text()).toMatch(/^quorate_feature_level\{.*\} 1$/m);

  await expect(restart('n2', 'old')).rejects.toThrow('node.json');
  await restart('n2', 'new');
  await reshardAndVerify(3, 'n2');
  await load.stop();
  expect(load.failures).toEqual([]);
  expect(await checkByReads(endpoints, keys, history)).toEqual(CONSISTENT);
});
