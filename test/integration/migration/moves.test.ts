import { describe, expect, it } from 'vitest';
import type { KvOutcome, ListOutcome } from '../../../src/kv/node/index.ts';
import { CONTROLLER_GROUP, containsSlot, SlotState, slotOfKey } from '../../../src/shardctrl/index.ts';
import { get, listRequest, put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { dropMessages, hasEntries } from '../../support/transport/raft-frames.ts';

const KEYS = Array.from({ length: 40 }, (_, i) => `key-${i}`);
const STEP_MS = 0.1;

/** Starts moving all slots of the first shard to the second. */
async function moveAll(cluster: SimCluster, at = 'n1'): Promise<void> {
  const map = cluster.node(at).maps.map!;
  const [first, second] = map.shards;
  const slots = first!.slots.map(([a, b]) => `${a}-${b}`).join(',');
  unwrap(await cluster.settle(cluster.node(at).admin.move({ slots, to: `s${second!.id}`, dry_run: false }, 5_000)));
}

describe('while slots move', () => {
  it('an existing key is never reported missing', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 53 });
    for (const key of KEYS) await cluster.put('n1', key, 'v');
    await moveAll(cluster);
    const outcomes: KvOutcome[] = [];
    let sent = 0;
    const ids = [...cluster.machines.keys()];
    while (cluster.controller().runningPlan() !== null) {
      for (let i = 0; i < 8; i++) {
        sent++;
        void cluster.send(ids[sent % 4]!, get(KEYS[sent % KEYS.length]!)).then((outcome) => outcomes.push(outcome));
      }
      await cluster.scheduler.runFor(5);
    }
    await cluster.until(() => outcomes.length === sent, 'all responses');
    expect(sent).toBeGreaterThan(100);
    expect([...new Set(outcomes.map(({ kind }) => kind))]).toEqual(['found']);
    expect(cluster.errors).toEqual([]);
  });

  it('no write fails or is lost', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 52 });
    await moveAll(cluster, 'n4');
    const outcomes: KvOutcome[] = [];
    let sent = 0;
    while (cluster.controller().runningPlan() !== null) {
      const id = [...cluster.machines.keys()][sent % 4]!;
      void cluster.send(id, put(`w-${sent++}`, 'v')).then((outcome) => outcomes.push(outcome));
      await cluster.scheduler.runFor(2);
    }
    await cluster.until(() => outcomes.length === sent, 'all responses');
    expect([...new Set(outcomes.map(({ kind }) => kind))]).toEqual(['stored']);
    for (let i = 0; i < sent; i += 7) expect([i, await cluster.value('n2', `w-${i}`)]).toEqual([i, 'v']);
  });

  it('requests for a frozen slot resume without waiting for the next map', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 7 });
    await cluster.scheduler.runFor(2_000);
    for (const key of KEYS) await cluster.put('n1', key, 'v');
    // With random latencies of a millisecond per hop, the slowest write could take as long as one that waits for a retry.
    cluster.network.setFaults({ delayMinMs: STEP_MS, delayMaxMs: STEP_MS });
    for (const { log } of cluster.machines.values()) log!.setSyncLatency(STEP_MS, STEP_MS);
    await moveAll(cluster);
    const held: { readonly slot: number; arrivedMs: number; answeredMs: number; inMap: boolean }[] = [];
    const ids = [...cluster.machines.keys()];
    // The controller cannot commit the next map while a write is held.
    cluster.network.filterRaft((frame) =>
      held.some(({ answeredMs }) => answeredMs < 0) ? dropMessages(frame, CONTROLLER_GROUP, hasEntries) : frame,
    );
    const inMap = (slot: number): boolean => cluster.nodes.some(({ maps }) => containsSlot(maps.shard(2)!.slots, slot));
    for (let i = 0; cluster.controller().runningPlan() !== null; i++) {
      for (const write of held) {
        const arrived = write.arrivedMs < 0 && cluster.shard(2).stateOf(write.slot) === SlotState.Own;
        if (arrived) write.arrivedMs = cluster.scheduler.nowMs;
      }
      for (const key of KEYS) {
        const slot = slotOfKey(Buffer.from(key));
        if (cluster.shard(1).stateOf(slot) !== SlotState.Frozen || cluster.shard(2).stateOf(slot) === SlotState.Own)
          continue;
        const write = { slot, arrivedMs: -1, answeredMs: -1, inMap: false };
        held.push(write);
        void cluster.send(ids[i % 4]!, put(key, 'w')).then(() => {
          write.answeredMs = cluster.scheduler.nowMs;
          write.inMap = inMap(slot);
        });
      }
      await cluster.scheduler.runFor(STEP_MS);
    }
    await cluster.until(() => held.every(({ answeredMs }) => answeredMs >= 0), 'all held writes');
    expect(held.length).toBeGreaterThan(10);
    // A write can wait for the batch before its own, and each batch lingers for 2 ms. A periodic retry takes 20 ms.
    const late = held.map(({ arrivedMs, answeredMs }) => answeredMs - arrivedMs);
    expect(Math.max(...late)).toBeLessThan(8);
    expect(held.filter((write) => write.inMap)).toEqual([]);
  });

  it('idempotency records move with their keys', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, seed: 64 });
    const first = new Map<string, KvOutcome>();
    for (const key of KEYS) first.set(key, await cluster.put('n1', key, 'v', { idempotencyKey: 'once' }));
    await moveAll(cluster);
    await cluster.untilPlanEnds();
    for (const key of KEYS) {
      const again = await cluster.put('n2', key, 'v', { idempotencyKey: 'once' });
      const { created, revision, version } = first.get(key) as Extract<KvOutcome, { kind: 'stored' }>;
      expect(again).toMatchObject({ kind: 'stored', created, revision, version });
      const other = await cluster.put('n2', key, 'other', { idempotencyKey: 'once' });
      expect(other).toMatchObject({ kind: 'failed', error: { code: 'conflict' } });
      expect(await cluster.value('n3', key)).toBe('v');
    }
  });

  it('expiry times are preserved', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, seed: 65 });
    for (const key of KEYS) await cluster.put('n1', key, 'v', { ttlMs: 20_000 });
    const setMs = cluster.scheduler.nowMs;
    await moveAll(cluster);
    await cluster.untilPlanEnds();
    await cluster.scheduler.runUntil(setMs + 19_000);
    for (const key of KEYS) expect([key, await cluster.value('n2', key)]).toEqual([key, 'v']);
    await cluster.scheduler.runUntil(setMs + 21_500);
    for (const key of KEYS) expect([key, await cluster.value('n2', key)]).toEqual([key, null]);
  });

  it('paginated lists return every key once', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 66 });
    for (const key of KEYS) await cluster.put('n1', key, 'v');
    await moveAll(cluster);
    let lists = 0;
    while (cluster.controller().runningPlan() !== null) {
      const listed: string[] = [];
      const node = cluster.node([...cluster.machines.keys()][lists++ % 4]!);
      for (let start: Buffer | null = Buffer.alloc(0); start !== null;) {
        const page: ListOutcome = await cluster.settle(
          node.kv.list(listRequest({ start, limit: 7, keysOnly: lists % 2 === 0 }), {
            timeoutMs: 8_000,
            noForward: false,
            requestId: 'test',
          }),
        );
        if (page.kind === 'failed') throw new Error(JSON.stringify(page.error));
        listed.push(...page.items.map(({ key }) => String(key)));
        start = page.next;
      }
      expect(listed).toEqual([...KEYS].sort());
    }
    expect(lists).toBeGreaterThan(2);
  });
});

describe('a rate-limited copy', { tags: 'slow' }, () => {
  it('restarts promptly on a new source leader', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 66 });
    const keys = Array.from({ length: 40 }, (_, i) => `{t}${i}`);
    for (const key of keys) await cluster.put('n1', key, 'v'.repeat(2_500));
    const slot = slotOfKey(Buffer.from(keys[0]!));
    const [from, to] = containsSlot(cluster.node('n1').maps.map!.shards[0]!.slots, slot) ? [1, 2] : [2, 1];
    const request = { slots: `${slot}-${slot}`, to: `s${to}`, dry_run: false, max_rate_bytes: 2_000 };
    unwrap(await cluster.settle(cluster.node('n1').admin.move(request, 5_000)));
    // The copy takes 50 s.
    await cluster.scheduler.runFor(10_000);
    const next = cluster
      .node('n1')
      .maps.membersOf(from)
      .find((id) => id !== cluster.leaderOf(from))!;
    unwrap(await cluster.settle(cluster.node('n1').admin.transferLeader({ id: `s${from}`, to: next }, 5_000)));
    await cluster.until(() => cluster.leaderOf(from) === next, 'another leader');
    expect(await cluster.untilPlanEnds()).toBeLessThan(70_000);
    expect(cluster.controller().plan('p1')).toMatchObject({ status: 'done' });
    for (const key of keys) expect(await cluster.value('n2', key)).toHaveLength(2_500);
  });
});

describe('plan receipts', { tags: 'slow' }, () => {
  it('can be paged through on any node', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 8 });
    for (const key of KEYS) await cluster.put('n1', key, 'v');
    await moveAll(cluster);
    await cluster.until(() => cluster.controller().runningPlan() === null, 'the plan to end');
    const page = async (at: string, after: number, limit: number) =>
      unwrap(await cluster.settle(cluster.node(at).admin.receipts({ id: 'p1', after, limit }, 5_000)));
    const all = await page('n4', 0, 1_000);
    expect(all.receipts.length).toBeGreaterThan(2);
    expect(all.next).toBeUndefined();
    expect(all.receipts.reduce((sum, { keys }) => sum + keys, 0)).toBe(cluster.controller().plan('p1')!.moves[0]!.keys);
    for (const receipt of all.receipts) {
      expect(receipt).toMatchObject({ move: 'm1', from: 's1', to: 's2' });
      expect(receipt.source_checksum).toBe(receipt.destination_checksum);
    }
    const first = await page('n1', 0, 2);
    expect([first.receipts, first.next]).toEqual([all.receipts.slice(0, 2), 2]);
    expect((await page('n2', 2, 1_000)).receipts).toEqual(all.receipts.slice(2));
    const unknown = await cluster.settle(cluster.node('n1').admin.receipts({ id: 'p9', after: 0, limit: 1 }, 5_000));
    expect(unknown).toMatchObject({ ok: false, error: { code: 'not_found' } });
  });
});
