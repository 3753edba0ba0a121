/** Pauses plans, and stops and kills leaders, while slots move under load. The tests share one cluster and history. */
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest';
import type { MapView, QuorateClient } from '../../src/kv/client/index.ts';
import { CONSISTENT, checkByList, checkByReads, listedKeys } from './support/consistency.ts';
import { keysInSlots, keysNamed, slotsOf } from './support/keys.ts';
import { fill, Load, newHistory, runOnEach } from './support/load.ts';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import {
  auditMaps,
  keyCount,
  NO_DEFECTS,
  ownersOf,
  untilMidway,
  untilRetiredShardsDeleted,
  waitForPlan,
} from './support/resharding.ts';
import { outputOf } from './support/test-cluster.ts';

/** Half of s1: at least eight batches, so that a fault can fall between them. */
const SLOTS = '0-4095';
const HOT_KEYS = [...keysInSlots(SLOTS, 'moving/', 180), ...keysNamed('hot/', 240)];
/** Written once, so they survive only by being copied. */
const COLD_KEYS = keysNamed('cold/', 4_000);
/** Longer than the election timeout. */
const STOP_MS = 1_500;
/** The only errors that a client without retries may see. */
const ALLOWED_ERRORS = /^plain ((put|delete) outcome_unknown|(put|get|delete) (ECONNRESET|ECONNREFUSED|EPIPE))$/;

let cluster: LocalCluster;
let client: QuorateClient;
let load: Load;
const history = newHistory();

beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 2, config: { watch: { retention_ms: 2_000 } } });
  client = cluster.connect({ timeoutMs: 30_000 });
  await fill(cluster.endpoints, [...HOT_KEYS, ...COLD_KEYS], history);
  const mix = { puts: 0.45, deletes: 0.15, pauseMs: 20 };
  load = Load.start({ endpoints: cluster.endpoints, safe: 6, plain: 6, keys: HOT_KEYS, ...mix, history });
});
afterEach(() => expect(load.failuresExcept(ALLOWED_ERRORS)).toEqual([]));
afterAll(() => load.stop().finally(() => cluster.close()));

type Fault = (victim: LocalNode, plan: string) => Promise<void>;

const kill: Fault = async (victim) => {
  await cluster.kill(victim);
  await load.progress();
  await cluster.whenReady(victim);
};

const stop: Fault = async (victim) => {
  victim.process!.kill('SIGSTOP');
  await sleep(STOP_MS);
  victim.process!.kill('SIGCONT');
  await cluster.whenReady(victim);
};

const pause: Fault = async (_, plan) => {
  await client.admin.planAction(plan, 'pause');
  await load.progress();
  await client.admin.planAction(plan, 'resume');
};

/** Injects the fault once the plan has moved some of its slots, and expects the plan to succeed. */
async function finishDespite(fault: Fault | null, group: string, plan: string, before: MapView): Promise<void> {
  if (fault !== null) {
    const victim = await cluster.leaderOf(group);
    expect(await untilMidway(cluster, before, plan), 'the plan finished before the fault').toBe(true);
    await fault(victim, plan);
  }
  const { state, reason } = await waitForPlan(cluster, plan);
  expect([state, reason]).toEqual(['done', undefined]);
}

it.each([
  { when: 'the plan is paused', faults: { s2: pause, s1: null } },
  { when: "the destination's leader is killed", faults: { s2: null, s1: kill } },
  { when: "the source's leader is stopped", faults: { s2: stop, s1: null } },
])('resurrects no deleted key on a round trip of slots during which $when', async ({ when, faults }) => {
  const liveKeys = keysInSlots(SLOTS, `deleted/${when}/`, 24).sort();
  await runOnEach('put', client, liveKeys, history);
  const deleteSome = () => runOnEach('delete', client, liveKeys.splice(0, 6), history);
  for (const [to, fault] of Object.entries(faults)) {
    const before = await cluster.map();
    const { id } = await client.admin.move({ slots: SLOTS, to });
    await Promise.all([finishDespite(fault, 's1', id, before), deleteSome()]);
    const after = await until(`${to} to own ${SLOTS}`, 30_000, async () => {
      const map = await cluster.map();
      const owners = ownersOf(map);
      return [...slotsOf(SLOTS)].every((slot) => owners[slot] === to) && map;
    });
    expect(await auditMaps(cluster, before, after)).toMatchObject({ ownerless: 0, movedTwice: 0 });
    await cluster.whenHealthy();
    expect(await listedKeys(client, 'deleted/')).toEqual(liveKeys);
    await deleteSome();
  }
  expect(await listedKeys(client, 'deleted/')).toEqual([]);
});

it('has equal replicas and valid receipts after the round trips', async () => {
  await outputOf(cluster, ['verify', '--shard', 's1,s2', '--plan', (await client.admin.planStatus())!.id, '--watch']);
});

// A source is split once at a time, so a plan from one shard to six has a midpoint.
it.each([
  [3, 'copy', 'source'],
  [1, 'copy', 'destination'],
  [6, 'auto', 'source'],
  [1, 'copy', 'controller'],
  [6, 'auto', 'controller'],
] as const)('reaches %i shards (%s) when the leader of the %s is killed midway', async (shards, method, role) => {
  const before = await cluster.map();
  const { id, moves } = await client.admin.reshard({ shards, method });
  const { from, to } = moves.at(-1)!;
  await finishDespite(kill, { source: from, destination: to, controller: 'controller' }[role], id, before);
  const after = await cluster.map();
  expect(after.shards).toHaveLength(shards);
  expect(await auditMaps(cluster, before, after)).toEqual(NO_DEFECTS);
  await untilRetiredShardsDeleted(cluster, after);
});

it('keeps every key exactly once, with a linearizable history', async () => {
  await load.stop();
  expect(await checkByReads(cluster.endpoints, HOT_KEYS, history)).toEqual(CONSISTENT);
  const { keys, ...verdict } = await checkByList(cluster.endpoints, '', history);
  expect(verdict).toEqual(CONSISTENT);
  expect(keys).toEqual([...new Set(keys)].sort());
  expect(await keyCount(cluster)).toBe(keys.length);
});
