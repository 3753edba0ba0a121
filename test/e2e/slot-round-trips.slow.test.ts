/**
 * Moves the same slots between two shards repeatedly, under load and with faults. Deleted keys must not reappear,
 * acknowledged writes must survive, and all replicas must end up equal.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { type MapView, QuorateClient } from '../../src/kv/client/index.js';
import { runCli } from '../kv/cli/run-cli.js';
import { CONSISTENT, checkByReads, listedKeys } from './support/consistency.js';
import { keysInSlots, slotsOf } from './support/keys.js';
import { countFailures, fill, Load, newHistory, writeEach } from './support/load.js';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.js';
import { logMeasurement } from './support/report.js';
import { auditMaps, controlPlan, ownersOf, startMove, untilMidway, waitForPlan } from './support/resharding.js';

const ROUNDS = Number(process.env['QUORATE_E2E_ROUND_TRIPS'] ?? 2);
/**
 * Idempotency records live for ten minutes and migrate with their slots. Long runs create them at a lower rate, because
 * copying them would otherwise dominate the run.
 */
const SAFE_WRITES = Math.max(1 / 20, Math.min(1, 3 / ROUNDS));
/** Half of s1: at least eight batches, so that a fault can fall between them. */
const SLOTS = '0-4095';
const STAY = '4096-16383';
/** Keys that are deleted at each stage of a round. */
const DELETES_PER_STAGE = 6;
const DELETED_PREFIX = 'grave/';
/** Longer than the election timeout. */
const PAUSE_MS = 1_500;
/** The only errors that a client without retries may see. */
const ALLOWED_ERRORS = /^plain ((put|delete) outcome_unknown|(put|get|delete) (ECONNRESET|ECONNREFUSED|EPIPE))$/;

let cluster: LocalCluster;
let client: QuorateClient;
let load: Load;
/** The shard map after the latest plan. */
let map: MapView;
let lastPlan = '';
const history = newHistory();
const keys = [...keysInSlots(SLOTS, 'moving/', 240), ...keysInSlots(STAY, 'staying/', 60)];
/** Keys that are written once and deleted once, and must never reappear. */
const deletedKeys: string[] = [];
const liveKeys = new Set<string>();

beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 2 });
  map = await cluster.map();
  client = new QuorateClient({ endpoints: cluster.endpoints, timeoutMs: 30_000 });
  await fill(cluster.endpoints, keys, history);
  const mix = { puts: 0.45, deletes: 0.15, safeWrites: SAFE_WRITES, pauseMs: 20 };
  load = Load.start({ endpoints: cluster.endpoints, safe: 6, plain: 6, keys, ...mix, history });
});
afterAll(async () => {
  await load.stop();
  client.close();
  await cluster.close();
});

const waitForWrites = async (): Promise<void> => {
  const before = load.acknowledged;
  await until('writes', 20_000, async () => load.acknowledged > before + 100);
};

interface Fault {
  readonly name: string;
  /** Returns false if the plan finished first. */
  readonly inject: (plan: string, victim: LocalNode) => Promise<boolean>;
}

const FAULTS: readonly Fault[] = [
  {
    name: 'paused',
    async inject(plan) {
      if ((await controlPlan(cluster, plan, 'pause')) === null) return false;
      await waitForWrites();
      return (await controlPlan(cluster, plan, 'resume')) !== null;
    },
  },
  {
    name: 'killed',
    async inject(_plan, victim) {
      await cluster.kill(victim);
      await waitForWrites();
      await cluster.whenReady(victim);
      return true;
    },
  },
  {
    name: 'stopped',
    async inject(_plan, victim) {
      victim.process?.kill('SIGSTOP');
      await sleep(PAUSE_MS);
      victim.process?.kill('SIGCONT');
      await cluster.whenReady(victim);
      return true;
    },
  },
];

/** Cycles through every combination of fault, direction and target group. */
const faultFor = (round: number) => ({
  fault: FAULTS[round % FAULTS.length]!,
  way: round % 2 === 0 ? 's2' : 's1',
  group: ['s1', 's2', 'controller'][Math.floor(round / 6) % 3]!,
});

async function deleteKeys(toDelete: readonly string[]): Promise<void> {
  await writeEach('delete', cluster.endpoints, toDelete, history);
  for (const key of toDelete) liveKeys.delete(key);
}

const expectOnlyLiveKeys = async (): Promise<void> => {
  expect(await listedKeys(client, DELETED_PREFIX)).toEqual([...liveKeys].sort());
};

function haveArrived(now: MapView, shard: string): boolean {
  const owners = ownersOf(now);
  return [...slotsOf(SLOTS)].every((slot) => owners[slot] === shard);
}

/** Moves the slots to `to`. Returns false if the plan finished before the fault was injected. */
async function move(to: string, toDelete: readonly string[], round: number): Promise<boolean> {
  const { fault, way, group } = faultFor(round);
  const victim = await cluster.leaderOf(group);
  const before = map;
  const { id } = await startMove(cluster, SLOTS, to);
  const disturbed = async (): Promise<boolean> =>
    way !== to || ((await untilMidway(cluster, before, id)) && (await fault.inject(id, victim)));
  const [midway] = await Promise.all([disturbed(), deleteKeys(toDelete)]);
  const plan = await waitForPlan(cluster, id);
  expect({ state: plan.state, reason: plan.reason }).toEqual({ state: 'done', reason: undefined });
  map = await until(`${to} to own ${SLOTS}`, 10_000, async () => {
    const now = await cluster.map();
    return haveArrived(now, to) ? now : null;
  });
  const { ownerless, movedTwice } = await auditMaps(cluster, before, map);
  expect({ ownerless, movedTwice }).toEqual({ ownerless: 0, movedTwice: 0 });
  await cluster.whenHealthy();
  await expectOnlyLiveKeys();
  lastPlan = id;
  return midway;
}

/** Moves the slots to s2 and back, deleting some keys during and after each move. */
async function roundTrip(round: number): Promise<boolean> {
  const created = keysInSlots(SLOTS, `${DELETED_PREFIX}${round}/`, 4 * DELETES_PER_STAGE);
  const toDelete = (stage: number): readonly string[] =>
    created.slice(stage * DELETES_PER_STAGE, (stage + 1) * DELETES_PER_STAGE);
  await writeEach('put', cluster.endpoints, created, history);
  deletedKeys.push(...created);
  for (const key of created) liveKeys.add(key);
  const there = await move('s2', toDelete(0), round);
  await deleteKeys(toDelete(1));
  const back = await move('s1', toDelete(2), round);
  await deleteKeys(toDelete(3));
  await expectOnlyLiveKeys();
  return there && back;
}

describe(`${ROUNDS} round trips of the same slots under load`, () => {
  it(
    'never resurrect a deleted key',
    async () => {
      let midway = 0;
      for (let round = 0; round < ROUNDS; round++) {
        const begunMs = performance.now();
        const failures = load.failures.length;
        const happened = await roundTrip(round);
        if (happened) midway++;
        const { fault, way, group } = faultFor(round);
        logMeasurement(`there and back ${round + 1}: ${fault.name} on the way to ${way}, ${group}`, {
          tookMs: Math.round(performance.now() - begunMs),
          happened,
          slowest: load.takeSlowest(),
          failures: countFailures(load.failures.slice(failures)),
        });
        expect(Object.keys(countFailures(load.failures)).filter((failure) => !ALLOWED_ERRORS.test(failure))).toEqual(
          [],
        );
      }
      expect(midway, 'most plans finished before the fault was injected').toBeGreaterThanOrEqual(ROUNDS / 2);
    },
    30_000 + ROUNDS * 30_000,
  );

  it('keep every acknowledged write, with a linearizable history', async () => {
    await load.stop();
    logMeasurement('judged', { operations: history.operations().length, graves: deletedKeys.length });
    expect(await checkByReads(cluster.endpoints, [...keys, ...deletedKeys], history)).toEqual(CONSISTENT);
    await expectOnlyLiveKeys();
  });

  it('leave equal replicas and valid receipts', async () => {
    const shards = map.shards.map(({ id }) => id).join();
    const flags = ['--shard', shards, '--plan', lastPlan, '--watch', '--endpoints', cluster.endpoints.join()];
    const verified = await runCli(['verify', ...flags]);
    expect(verified.exit, `${verified.out}${verified.err}`).toBe(0);
  });
});
