/** The receipt audit, with one case for each kind of inconsistency. */

import { describe, expect, it } from 'vitest';
import {
  ALL_SLOTS,
  type AuditedReceipt,
  formatSlots,
  type LaterPlan,
  type PlanMove,
  type PlanState,
  ReceiptAudit,
  type ShardMap,
  type SlotRanges,
  type StoredReceipt,
  subtractSlots,
  ZERO_DIGEST,
} from '../../../src/shardctrl/index.ts';
import { executePlan, MemoryController } from '../support/memory-controller.ts';

const digest = (n: number): string => n.toString(16).padStart(32, '0');

const receipt = (slots: SlotRanges, epoch: number, more: Partial<StoredReceipt> = {}): StoredReceipt => ({
  keys: 2,
  bytes: 100,
  idempotencyRecords: 1,
  sourceDigest: digest(epoch),
  destinationDigest: digest(epoch),
  freezeIndex: epoch * 10,
  installIndex: epoch * 10 + 5,
  revision: epoch * 100,
  freezeClockMs: epoch * 1_000,
  pauseMs: 3,
  move: epoch,
  planMove: 'm1',
  slots,
  epoch,
  startedMs: 0,
  publishedMs: 1,
  ...more,
});

const RECEIPTS: readonly StoredReceipt[] = [receipt([[0, 4]], 2), receipt([[5, 9]], 3)];

const published = (one: StoredReceipt): AuditedReceipt => ({
  receipt: one,
  change: { kind: 'owner', slots: one.slots, from: 1, to: 2 },
});

const move: PlanMove = {
  id: 'm1',
  from: 1,
  to: 2,
  slots: [[0, 9]],
  moved: [[0, 9]],
  keys: 4,
  bytes: 200,
  digest: digest(5),
  pauseMs: 3,
  failures: 0,
  lastFailure: null,
  startedMs: 1,
  publishedMs: 2,
  forward: [],
  undone: [],
};

const planOf = (more: Partial<PlanState> = {}, moved: Partial<PlanMove> = {}): PlanState => ({
  id: 'p1',
  kind: 'move',
  status: 'done',
  ending: null,
  reason: null,
  createdMs: 1,
  endedMs: 2,
  maxPauseMs: 5_000,
  moves: [{ ...move, ...moved }],
  newShards: [],
  retiring: [],
  shares: [],
  warnings: [],
  receipts: 2,
  pruned: false,
  by: 'slots',
  excludedShards: [],
  excludedNodes: [],
  balance: [],
  ...more,
});

/** s1 has all slots but those that s2 and s3 have. */
function mapOf(two: SlotRanges, three: SlotRanges = [], one?: SlotRanges): ShardMap {
  const shard = (id: number, slots: SlotRanges) => ({
    id,
    slots,
    members: [],
    joining: [],
    replicas: 3,
    hasInitialMembers: true,
    pinned: false,
    avoids: [],
    weight: 1,
  });
  const rest = one ?? subtractSlots(subtractSlots(ALL_SLOTS, two), three);
  const { id: _, slots: __, weight: ___, ...controller } = shard(0, []);
  const shards = [shard(1, rest), shard(2, two), shard(3, three)];
  return { clusterId: 'c', epoch: 9, shards, nodes: [], controller, draining: [], gone: [], level: 1, targetLevel: 1 };
}

const MAP = mapOf([[0, 9]]);

interface Case {
  readonly receipts?: readonly AuditedReceipt[];
  readonly plan?: PlanState;
  readonly map?: ShardMap;
  readonly later?: readonly LaterPlan[];
}

function audited({ receipts = RECEIPTS.map(published), plan = planOf(), map = MAP, later = [] }: Case) {
  const audit = new ReceiptAudit(plan);
  for (const one of receipts) audit.add(one);
  const result = audit.finish(map, later);
  const faults = result.faults.map(({ slots, detail }) => `${formatSlots(slots)}: ${detail}`);
  return { ...result, faults, audit };
}

/** The receipts with the second one modified. */
const withSecond = (more: Partial<StoredReceipt>): AuditedReceipt[] =>
  [RECEIPTS[0]!, { ...RECEIPTS[1]!, ...more }].map(published);

describe('receipt checks', () => {
  it('accepts consistent receipts and reports vacated slots and log indexes', () => {
    const { faults, unchecked, vacatedSlots: gone, highestIndexes: reached, audit } = audited({});
    expect([faults, unchecked]).toEqual([[], []]);
    expect([...gone]).toEqual([[1, [[0, 9]]]]);
    expect([...reached]).toEqual([
      [1, 30],
      [2, 35],
    ]);
    expect([audit.checked, audit.keys, audit.bytes]).toEqual([2, 4, 200]);
  });

  it.each<[string, Partial<StoredReceipt>, RegExp]>([
    ['with differing digests', { destinationDigest: digest(9) }, /the source had digest 0+3, the destination 0+9/],
    ['with an invalid index', { installIndex: 0 }, /frozen at index 30, installed at 0/],
    ['with records but no bytes', { bytes: 0 }, /3 records, 0 bytes, digest/],
    ['with bytes but no records', { keys: 0, idempotencyRecords: 0 }, /0 records, 100 bytes/],
    ['with a digest but no records', { keys: 0, idempotencyRecords: 0, bytes: 0 }, /0 records, 0 bytes, digest 0+3/],
    ['with slots outside its move', { slots: [[5, 10]] }, /it has slots that are not in its move/],
    ['with duplicate slots', { slots: [[4, 9]] }, /slots 4 already have a receipt/],
    ['for an unknown move', { planMove: 'm9' }, /plan p1 has no such move/],
    ['out of order', { epoch: 2 }, /epoch 2 is not after the previous receipt's epoch/],
    ['with a duplicate install index', { installIndex: 25 }, /duplicate install index 25 in s2/],
  ])('reports a receipt %s', (_, more, fault) => {
    const { faults } = audited({ receipts: withSecond(more) });
    expect(faults.join('\n')).toMatch(fault);
    expect(faults.some((text) => text.includes('receipt 2 of'))).toBe(true);
  });

  it.each<[string, Partial<StoredReceipt>, RegExp]>([
    ['the same freeze index', { freezeIndex: 20 }, /receipts 1 and 2: in the log of s1 both were frozen at index 20/],
    ['a decreasing revision', { revision: 100 }, /receipts 1 and 2: in the log of s1 revision or clock went back/],
    ['a decreasing clock', { freezeClockMs: 5 }, /revision or clock went back between 20 and 30/],
  ])('reports two receipts with %s', (_, more, fault) => {
    expect(audited({ receipts: withSecond(more) }).faults.join('\n')).toMatch(fault);
  });

  it('accepts receipts out of freeze order', () => {
    const receipts = withSecond({ freezeIndex: 11, revision: 150, freezeClockMs: 1_500 });
    expect(audited({ receipts }).faults).toEqual([]);
  });

  it("reports totals that differ from the move's", () => {
    expect(audited({ plan: planOf({}, { keys: 5 }) }).faults).toEqual([
      '0-9: move m1: receipts add up to 4 keys, 200 bytes, the move says 5 and 200',
    ]);
    expect(audited({ plan: planOf({}, { digest: digest(6) }) }).faults).toEqual([
      `0-9: move m1: receipts add up to digest ${digest(5)}, the move says ${digest(6)}`,
    ]);
    const short = audited({ receipts: [published(RECEIPTS[0]!)] });
    expect(short.faults).toEqual(
      expect.arrayContaining([
        ': expected 2 receipts, found 1',
        '0-9: move m1: receipts and move disagree on slots 5-9',
      ]),
    );
  });

  it('reports batch outcomes that contradict the receipts', () => {
    expect(audited({ plan: planOf({}, { forward: [[5, 9]] }) }).faults).toEqual([]);
    expect(audited({ plan: planOf({}, { forward: [[8, 11]], undone: [[3, 4]] }) }).faults).toEqual([
      '0-9: move m1: recorded batch outcomes contradict the receipts for slots 3-4,10-11',
    ]);
  });

  it('reports receipts that contradict the epoch history', () => {
    const change = { kind: 'owner', slots: [[5, 8]], from: 3, to: 2 } as const;
    const [first] = RECEIPTS.map(published);
    expect(audited({ receipts: [first!, { receipt: RECEIPTS[1]!, change }] }).faults).toEqual([
      '5-9: receipt 2 of m1: epoch 3 moved slots 5-8 from s3 to s2',
    ]);
    expect(audited({ receipts: [first!, { receipt: RECEIPTS[1]!, change: null }] }).faults).toEqual([
      '5-9: receipt 2 of m1: epoch 3 moved no slots from s1 to s2',
    ]);
  });

  it('accepts a plan without receipts', () => {
    const plan = planOf({ receipts: 0, moves: [{ ...move, moved: [], keys: 0, bytes: 0, digest: ZERO_DIGEST }] });
    expect(audited({ receipts: [], plan, map: mapOf([]) })).toMatchObject({ faults: [], unchecked: [] });
  });
});

describe('ownership checks', () => {
  const later = (from: number, to: number, moved: SlotRanges): LaterPlan => ({
    id: 'p2',
    pruned: false,
    moves: [{ from, to, moved }],
  });

  it('follows slots through later plans', () => {
    const on = audited({ map: mapOf([[5, 9]], [[0, 4]]), later: [later(2, 3, [[0, 4]])] });
    expect([on.faults, [...on.vacatedSlots]]).toEqual([[], [[1, [[0, 9]]]]]);
    const back = audited({ map: mapOf([[5, 9]]), later: [later(2, 1, [[0, 4]])] });
    expect([back.faults, [...back.vacatedSlots]]).toEqual([[], [[1, [[5, 9]]]]]);
  });

  it('reports owners that no plan explains', () => {
    expect(audited({ map: mapOf([[5, 9]], [[0, 4]]) }).faults).toEqual(['0-4: s3 owns slots that no plan moved there']);
    expect(audited({ map: mapOf([[0, 9]]), later: [later(3, 2, [[0, 4]])] }).faults).toEqual([
      '0-4: p2 moved slots from s3, which did not own them',
    ]);
  });

  it('reports slots with no owner or two', () => {
    expect(audited({ map: mapOf([[0, 9]], [], [[10, 16_382]]) }).faults).toEqual([
      '16383: slots have no owner in epoch 9',
    ]);
    expect(audited({ map: mapOf([[0, 9]], [], [[9, 16_383]]) }).faults).toEqual(
      expect.arrayContaining(['9: slots owned by both s2 and another shard in epoch 9']),
    );
  });

  it('reports that pruned plans cannot be followed', () => {
    const { faults, unchecked } = audited({ later: [{ id: 'p2', pruned: true, moves: [] }] });
    expect(faults).toEqual([]);
    expect(unchecked).toEqual(['current slot owners: the moves of p2 are no longer kept']);
  });

  it('omits retired sources from the vacated slots', () => {
    const map = mapOf([[0, 16_383]], [], []);
    const without: ShardMap = { ...map, shards: map.shards.filter(({ id }) => id !== 1) };
    const all = { slots: ALL_SLOTS, moved: [[0, 9]] as SlotRanges };
    expect([...audited({ plan: planOf({}, all), map: without }).vacatedSlots]).toEqual([]);
  });
});

describe('auditedReceipts', () => {
  it('pairs each receipt with its ownership change, also in full-map epochs', async () => {
    const controller = await MemoryController.cluster(4, 2);
    for (let i = 1; controller.map.epoch < 140; i++) {
      controller.apply({ kind: 'reshard', shards: 2 + (i % 3) });
      executePlan(controller);
    }
    const { machine } = await controller.reopened();
    const epochs: number[] = [];
    for (const { id } of machine.history()) {
      const { moves, receipts } = machine.plan(id)!;
      const all = machine.auditedReceipts(id, 1, 1_000);
      expect([...machine.auditedReceipts(id, 1, 2), ...machine.auditedReceipts(id, 3, 1_000)]).toEqual(all);
      expect(all).toHaveLength(receipts);
      for (const { receipt: one, change } of all) {
        const { from, to } = moves.find((each) => each.id === one.planMove)!;
        expect(change).toEqual({ kind: 'owner', slots: one.slots, from, to });
        epochs.push(one.epoch);
      }
    }
    expect(epochs.some((epoch) => epoch % 64 === 0)).toBe(true);
    expect(machine.laterPlans('p2').map(({ id }) => id)[0]).toBe('p3');
    expect(machine.laterPlans(machine.latestPlan()!.id)).toEqual([]);
  });
});
