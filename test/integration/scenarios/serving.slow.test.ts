/** Tests client requests during shard outages and migrations. */
import { describe, expect, it } from 'vitest';
import { ERRORS } from '../../../src/kv/api/errors.ts';
import type { KvOutcome } from '../../../src/kv/node/index.ts';
import { formatSlots, type ShardMap, slotOfKey } from '../../../src/shardctrl/index.ts';
import {
  clientOf,
  get,
  keysNamed,
  mapOf,
  nodeIds,
  ownerOf,
  put,
  putAll,
  reshard,
  SimCluster,
  startMove,
  unwrap,
  waitForPlan,
  wrongKeys,
} from './helpers.ts';

const KEYS = keysNamed('key-', 60);
const same = (key: string): string => key;

const membersOf = (map: ShardMap, shard: number): string[] =>
  map.shards.find(({ id }) => id === shard)!.members.map(({ node }) => node);
const keysOf = (map: ShardMap, shard: number, keys = KEYS): string[] =>
  keys.filter((key) => ownerOf(map, key) === shard);
const inSlots = (slots: string, keys: readonly string[]): string[] => {
  const ranges = slots.split(',').map((range) => range.split('-').map(Number));
  return keys.filter((key) => {
    const slot = slotOfKey(Buffer.from(key));
    return ranges.some(([first, last]) => slot >= first! && slot <= (last ?? first!));
  });
};

describe('a shard that is down', () => {
  it('fails only its own keys, with an explanatory 503, until it restarts', async () => {
    const cluster = await SimCluster.healthy({ nodes: 6, shards: 2, seed: 201 });
    await putAll(cluster, KEYS, same);
    const map = mapOf(cluster);
    const down = membersOf(map, 2);
    const up = nodeIds(cluster).filter((id) => !down.includes(id));
    expect([down.length, up.length]).toEqual([3, 3]);
    for (const id of down) cluster.kill(id);
    const [fine, lost] = [keysOf(map, 1), keysOf(map, 2)];
    expect(Math.min(fine.length, lost.length)).toBeGreaterThan(10);
    await cluster.until(() => cluster.leaderOf(1) !== null, 's1 to have a leader');
    for (const id of up) {
      await putAll(cluster, fine, same, id);
      expect(await wrongKeys(cluster, fine, same, id)).toEqual([]);
      const requests = lost.flatMap((key) => [get(key), put(key, 'never')]);
      const outcomes = await cluster.settle(
        Promise.all(requests.map((request) => cluster.send(id, request, { timeoutMs: 500 }))),
      );
      for (const outcome of outcomes) {
        if (outcome.kind !== 'failed') throw new Error(`${id} answers ${JSON.stringify(outcome)}`);
        const { code, shard, detail } = outcome.error;
        expect([ERRORS[code].status, shard]).toEqual([503, 's2']);
        expect(detail).toMatch(/s2/);
      }
    }
    // The failures have been detected by now, so the error names the nodes.
    await cluster.scheduler.runFor(12_000);
    const response = await cluster.execute(up[0]!, get(lost[0]!), { timeoutMs: 500 });
    for (const id of down) expect(JSON.stringify(response)).toContain(`${id} is down`);
    for (const id of down) await cluster.start(id);
    await cluster.untilHealthy();
    for (const id of nodeIds(cluster)) expect(await wrongKeys(cluster, KEYS, same, id)).toEqual([]);
  });
});

describe('a client with a stale map', () => {
  const SLOTS = '0-1199';
  const MOVING = inSlots(SLOTS, keysNamed('key-', 800));

  /**
   * While the plan runs, writes through any node and reads at every node without forwarding. Returns the response kinds
   * and codes, and any stale reads.
   */
  async function readDuring(cluster: SimCluster): Promise<{ kinds: Set<string>; wrong: string[] }> {
    const kinds = new Set<string>();
    const wrong: string[] = [];
    const acknowledged = new Map<string, number>();
    const writing = new Set<string>();
    let open = 0;
    const write = async (key: string, n: number, at: string): Promise<void> => {
      // One write per key at a time, since overlapping writes may apply in any order.
      if (writing.has(key)) return;
      writing.add(key);
      open++;
      const outcome = await cluster.send(at, put(key, `${n}`));
      if (outcome.kind === 'stored') acknowledged.set(key, n);
      writing.delete(key);
      open--;
    };
    const read = async (key: string, at: string): Promise<void> => {
      const least = acknowledged.get(key) ?? 0;
      const outcome = await cluster.send(at, get(key), { noForward: true, timeoutMs: 200 });
      kinds.add(outcome.kind === 'failed' ? outcome.error.code : outcome.kind);
      if (outcome.kind === 'found' && Number(outcome.value) < least)
        wrong.push(`${key}: ${outcome.value} after ${least}`);
      open--;
    };
    const ids = nodeIds(cluster);
    for (let n = 1; cluster.controller().runningPlan() !== null; n++) {
      open += ids.length;
      void write(MOVING[n % MOVING.length]!, n, ids[n % ids.length]!);
      for (const [i, id] of ids.entries()) void read(MOVING[(n - i + MOVING.length) % MOVING.length]!, id);
      await cluster.scheduler.runFor(2);
    }
    await cluster.until(() => open === 0, 'all answers');
    return { kinds, wrong };
  }

  it('gets a redirect or the current value during and after a move', async () => {
    const cluster = await SimCluster.healthy({ nodes: 6, shards: 2, seed: 202 });
    await putAll(cluster, MOVING, () => '0');
    const clients = ['routed', 'direct'].map((name) => clientOf(cluster, name, { direct: name === 'direct' }));
    for (const client of clients) for (const key of MOVING) await cluster.settle(client.get(key));
    // Random link delays make some nodes receive new maps much later than others.
    cluster.network.setFaults({ delayMinMs: 0.1, delayMaxMs: 60 });
    await startMove(cluster, SLOTS, 's2');
    const { kinds, wrong } = await readDuring(cluster);
    cluster.network.setFaults({ delayMaxMs: 1 });
    expect(wrong).toEqual([]);
    expect([...kinds].filter((kind) => !/^(found|wrong_shard|slot_moving|no_leader|unavailable)$/.test(kind))).toEqual(
      [],
    );
    expect(kinds).toContain('wrong_shard');

    await putAll(cluster, MOVING, (key) => `${key} again`);
    const { epoch } = mapOf(cluster);
    await cluster.until(() => cluster.nodes.every(({ maps }) => maps.epoch === epoch), 'every node to know the map');
    const former = membersOf(mapOf(cluster), 1)[0]!;
    for (const key of MOVING) {
      const response = await cluster.execute(former, get(key), { noForward: true });
      expect(response).toMatchObject({ kind: 'failed', error: { code: 'wrong_shard', shard: 's2', epoch } });
    }
    for (const client of clients) {
      for (const key of MOVING) expect(String((await cluster.settle(client.get(key)))?.value)).toBe(`${key} again`);
      client.close();
    }
  });

  it('gets no stale or missing value from a node that missed the move', async () => {
    const cluster = await SimCluster.healthy({ nodes: 6, shards: 2, seed: 203 });
    await putAll(cluster, KEYS, same);
    const epoch = mapOf(cluster).epoch;
    // The node led the source shard and has missed everything since.
    const sleeper = cluster.leaderOf(1)!;
    cluster.machine(sleeper).clock!.pause();
    // The requests arrive before it resumes, so it routes them with its stale map.
    const alone = KEYS.map((key) => cluster.send(sleeper, get(key), { noForward: true, timeoutMs: 2_000 }));
    const passedOn = KEYS.map((key) => cluster.send(sleeper, get(key)));
    const awake = nodeIds(cluster).filter((id) => id !== sleeper);
    const others = (group: number): boolean =>
      awake.some((id) => cluster.node(id).host.get(group)?.isReadyLeader === true);
    await cluster.until(() => others(0) && others(1) && others(2), 'leaders among those who are awake');
    await startMove(cluster, formatSlots(mapOf(cluster).shards[0]!.slots), 's2', awake[0]!);
    await cluster.untilPlanEnds();
    await putAll(cluster, KEYS, (key) => `${key} again`, awake[0]!);
    expect(cluster.node(sleeper).maps.epoch).toBe(epoch);
    cluster.machine(sleeper).clock!.resume();
    for (const outcome of await cluster.settle(Promise.all(alone))) {
      expect(outcome.kind === 'found' || outcome.kind === 'missing').toBe(false);
    }
    for (const [i, outcome] of (await cluster.settle(Promise.all(passedOn))).entries()) {
      expect(outcome).toMatchObject({ kind: 'found', value: Buffer.from(`${KEYS[i]} again`) });
    }
    expect(await wrongKeys(cluster, KEYS, (key) => `${key} again`, sleeper)).toEqual([]);
  });
});

describe('a plan with one source down', () => {
  it('serves unaffected and migrated keys, and finishes when the source returns', async () => {
    const cluster = await SimCluster.healthy({ nodes: 9, shards: 3, seed: 204 });
    const keys = keysNamed('key-', 400);
    await putAll(cluster, keys, same);
    const before = mapOf(cluster);
    const dead = membersOf(before, 1).slice(1);
    const at = membersOf(before, 3)[0]!;
    const first = (shard: number): number => before.shards.find(({ id }) => id === shard)!.slots[0]![0];
    const stuck = `${first(1)}-${first(1) + 999}`;
    const fine = `${first(2)}-${first(2) + 999}`;
    for (const id of dead) cluster.kill(id);
    await cluster.until(() => cluster.leaderOf(0) !== null, 'a leader of the controller');
    const plan = await startMove(cluster, `${stuck},${fine}`, 's3', at);
    const arrives = inSlots(fine, keys);
    const stays = [...keysOf(before, 2, keys).filter((key) => !arrives.includes(key)), ...keysOf(before, 3, keys)];
    expect(Math.min(arrives.length, stays.length, inSlots(stuck, keys).length)).toBeGreaterThan(10);

    const outcomes: KvOutcome[] = [];
    let sentCount = 0;
    const arrived = (): boolean => arrives.every((key) => ownerOf(mapOf(cluster), key) === 3);
    for (let i = 0; !arrived(); i++) {
      const key = stays[i % stays.length]!;
      for (const request of [put(key, `${key} ${i}`), get(key)]) {
        sentCount++;
        void cluster.send(at, request, { timeoutMs: 300 }).then((outcome) => outcomes.push(outcome));
      }
      await cluster.scheduler.runFor(20);
    }
    await cluster.until(() => outcomes.length === sentCount, 'all answers');
    expect(new Set(outcomes.map(({ kind }) => kind))).toEqual(new Set(['stored', 'found']));
    expect(cluster.controller().plan(plan)!.status).toBe('running');
    await putAll(cluster, arrives, (key) => `${key} at s3`, at);
    expect(await wrongKeys(cluster, arrives, (key) => `${key} at s3`, at)).toEqual([]);
    const lost = await cluster.execute(at, get(inSlots(stuck, keys)[0]!), { timeoutMs: 300 });
    expect(lost).toMatchObject({
      kind: 'failed',
      error: { code: expect.stringMatching(/^(no_leader|unavailable)$/), shard: 's1' },
    });

    for (const id of dead) await cluster.start(id);
    await waitForPlan(cluster, plan);
    for (const key of inSlots(stuck, keys)) expect(ownerOf(mapOf(cluster), key)).toBe(3);
    expect(await wrongKeys(cluster, inSlots(stuck, keys), same, at)).toEqual([]);
  });
});

describe('continuous resharding', () => {
  /** Measures the response count and maximum latency in ms of sequential clients. */
  async function throughput(cluster: SimCluster, keys: readonly string[], until: () => boolean) {
    let count = 0;
    let slowestMs = 0;
    let running = true;
    const fromMs = cluster.scheduler.nowMs;
    const client = async (i: number): Promise<void> => {
      for (let n = 0; running; n++) {
        const key = keys[(i + 7 * n) % keys.length]!;
        const sentMs = cluster.scheduler.nowMs;
        const outcome = await cluster.send(nodeIds(cluster)[i % 4]!, n % 2 === 0 ? put(key, `${n}`) : get(key));
        expect(outcome.kind).toBe(n % 2 === 0 ? 'stored' : 'found');
        slowestMs = Math.max(slowestMs, cluster.scheduler.nowMs - sentMs);
        count++;
      }
    };
    const clients = Promise.all([0, 1, 2, 3].map(client));
    await cluster.until(until, 'the time to be over', 600_000);
    running = false;
    await cluster.settle(clients);
    return { perSecond: (1_000 * count) / (cluster.scheduler.nowMs - fromMs), slowestMs };
  }

  it('preserves throughput for keys outside the moving slots', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 205 });
    const moving = '0-1999';
    const keys = keysNamed('key-', 200).filter((key) => inSlots(moving, [key]).length === 0);
    await putAll(cluster, KEYS, same);
    await putAll(cluster, keys, same);
    const endMs = cluster.scheduler.nowMs + 3_000;
    const quiet = await throughput(cluster, keys, () => cluster.scheduler.nowMs >= endMs);
    let plans = 0;
    let churning = true;
    const churn = (async (): Promise<void> => {
      for (; churning; plans++) {
        const { id } = unwrap(
          await cluster
            .node('n4')
            .admin.move({ slots: moving, to: plans % 2 === 0 ? 's2' : 's1', dry_run: false }, 5_000),
        );
        while (cluster.controller().plan(id)?.status !== 'done') {
          await new Promise<void>((resume) => cluster.scheduler.after(5, resume));
        }
      }
    })();
    const busy = await throughput(cluster, keys, () => plans >= 6);
    churning = false;
    await cluster.settle(churn, 120_000);
    expect(busy.perSecond).toBeGreaterThan(0.8 * quiet.perSecond);
    // Allow two syncs and two hops for waiting behind a migration command.
    expect(busy.slowestMs).toBeLessThan(quiet.slowestMs + 15);
  });
});

describe('key counts', () => {
  it('add up and stay within 25% of even, before and after a reshard', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, seed: 206 });
    const keys = keysNamed('user/', 600);
    await putAll(cluster, keys, same);
    await putAll(cluster, keys.slice(0, 100), (key) => `${key} again`);
    for (const shards of [2, 4]) {
      if (shards === 4) await reshard(cluster, 4);
      for (const id of nodeIds(cluster)) {
        const view = unwrap(await cluster.settle(cluster.node(id).admin.cluster({}, 2_000)));
        const counts = view.shards.map((shard) => shard.keys ?? Number.NaN);
        expect(counts).toHaveLength(shards);
        expect(counts.reduce((sum, count) => sum + count, 0)).toBe(600);
        for (const count of counts) expect(Math.abs(count - 600 / shards)).toBeLessThanOrEqual(0.25 * (600 / shards));
      }
    }
  });
});
