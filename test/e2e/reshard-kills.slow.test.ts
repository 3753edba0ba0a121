/** Kills the controller, source and destination leaders during a reshard under load. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { CONSISTENT, checkByList } from './support/consistency.js';
import { keysNamed } from './support/keys.js';
import { countFailures, fill, Load, newHistory } from './support/load.js';
import { LocalCluster, until } from './support/local-cluster.js';
import { logMeasurement } from './support/report.js';
import { auditMaps, NO_DEFECTS, shardsOnDisk, startReshard, untilMidway, waitForPlan } from './support/resharding.js';

const KEYS = 4_000;
const PREFIX = 'kills/';
/** The only errors that a client without retries may see. */
const ALLOWED_ERRORS = /^plain (put outcome_unknown|(put|get) (ECONNRESET|ECONNREFUSED|EPIPE))$/;

let cluster: LocalCluster;
let load: Load;
const keys = keysNamed(PREFIX, KEYS).sort();
const history = newHistory();

beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 1, config: { watch: { retention_ms: 2_000 } } });
  await fill(cluster.endpoints, keys, history);
  load = Load.start({ endpoints: cluster.endpoints, safe: 8, plain: 8, keys, deletes: 0, puts: 0.5, history });
});
afterAll(async () => {
  await load.stop();
  await cluster.close();
});

type Moves = readonly { from: string; to: string }[];

/** A source is split once at a time, so the plans with several splits have a midpoint. */
const STEPS = [
  { shards: 6, method: 'auto', dies: 'a source', pick: (moves: Moves) => moves.at(-1)!.from },
  { shards: 1, method: 'copy', dies: 'a destination', pick: (moves: Moves) => moves.at(-1)!.to },
  { shards: 6, method: 'auto', dies: 'the controller', pick: () => 'controller' },
  { shards: 3, method: 'copy', dies: 'the controller', pick: () => 'controller' },
  { shards: 4, method: 'copy', dies: 'a source', pick: (moves: Moves) => moves.at(-1)!.from },
] as const;

describe('resharding with leader failures', () => {
  it.each(STEPS)(
    'reaches $shards shards ($method) when the leader of $dies is killed midway',
    async ({ shards, method, dies, pick }) => {
      const before = await cluster.map();
      const failures = load.failures.length;
      const startMs = performance.now();
      const plan = await startReshard(cluster, shards, method);
      const victim = await cluster.leaderOf(pick(plan.moves));
      const midway = await untilMidway(cluster, before, plan.id);
      expect(midway, 'the plan finished before the kill').toBe(true);
      await cluster.kill(victim);
      const again = load.acknowledged;
      await until('writes without the dead node', 20_000, async () => load.acknowledged > again + 100);
      await cluster.whenReady(victim);
      const ended = await waitForPlan(cluster, plan.id);
      logMeasurement(`to ${shards} shards, the leader of ${dies} killed`, {
        tookMs: Math.round(performance.now() - startMs),
        pause_ms_max: Math.round(Math.max(...ended.moves.map((move) => move.pause_ms ?? 0))),
        slowest: load.takeSlowest(),
        failures: countFailures(load.failures.slice(failures)),
      });
      expect({ state: ended.state, reason: ended.reason }).toEqual({ state: 'done', reason: undefined });
      const unexpected = load.failures
        .slice(failures)
        .filter(({ kind, operation, code }) => !ALLOWED_ERRORS.test(`${kind} ${operation} ${code}`));
      expect(unexpected).toEqual([]);
      const after = await cluster.map();
      expect(after.shards).toHaveLength(shards);
      expect(await auditMaps(cluster, before, after)).toEqual(NO_DEFECTS);
      const expected = cluster.nodes.flatMap((node) => after.shards.map((shard) => `${node.id}/${shard.id}`)).sort();
      await until(
        'retired shards to be deleted from disk',
        15_000,
        async () => String(shardsOnDisk(cluster)) === String(expected),
      );
    },
  );

  it('keeps every key exactly once, with a linearizable history', async () => {
    await load.stop();
    const { keys: listed, ...verdict } = await checkByList(cluster.endpoints, PREFIX, history);
    expect(verdict).toEqual(CONSISTENT);
    expect(listed).toEqual(keys);
    const counts = (await cluster.clusterView()).shards.map((shard) => shard.keys ?? Number.NaN);
    expect(counts.reduce((sum, count) => sum + count, 0)).toBe(KEYS);
  });
});
