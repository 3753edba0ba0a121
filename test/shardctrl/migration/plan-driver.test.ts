/** The plan driver against fake shards, in simulated time. */

import { describe, expect, it } from 'vitest';
import {
  ALL_SLOTS,
  type ControllerCommand,
  countSlots,
  eachSlot,
  formatSlots,
  isMoved,
  SlotState,
  subtractSlots,
  unionSlots,
} from '../../../src/shardctrl/index.ts';
import { isResumable } from '../../../src/shardctrl/model/plan.ts';
import { slotCounts } from '../support/memory-controller.ts';
import { type Fault, PlanWorld } from '../support/plan-world.ts';

const maxPause = (world: PlanWorld): number => Math.max(...world.plan.moves.map((move) => move.pauseMs ?? 0));

/** Keeps writing 60 keys of a slot round-robin. */
function busyKeys(world: PlanWorld, slot: number, everyMs: number): void {
  for (let i = 0; i < 60; i++) world.shards.write(slot, `k${i}`, i);
  let writes = 0;
  const write = (): void => {
    world.shards.write(slot, `k${writes % 60}`, writes++);
    world.scheduler.after(everyMs, write);
  };
  write();
}

describe('PlanDriver', () => {
  it('JoinLeave: grows and shrinks under writes without losing or leaving data', { tags: 'slow' }, async () => {
    const world = await PlanWorld.make(1);
    world.fill([[0, 16_383]], 1);
    world.writers([1, 5_000, 9_000, 12_000, 16_000], 3);
    world.elect();
    for (const shards of [3, 4, 2]) {
      world.apply({ kind: 'reshard', shards });
      expect((await world.untilFinished()).status).toBe('done');
      world.expectConsistent();
      expect(world.controller.map.shards).toHaveLength(shards);
      expect(Math.max(...slotCounts(world.controller)) - Math.min(...slotCounts(world.controller))).toBeLessThanOrEqual(
        1,
      );
    }
    expect(world.controller.machine.retired()).toHaveLength(2);
    expect(world.plan.warnings).toEqual([]);
  });

  it('records a receipt per batch and totals per move', async () => {
    const world = await PlanWorld.make(2);
    world.fill([[0, 99]], 7);
    world.elect();
    world.apply({ kind: 'move', slots: [[0, 99]], to: 2 });
    await world.untilFinished();
    const receipts = world.controller.machine.receipts('p1');
    expect(receipts.reduce((sum, receipt) => sum + countSlots(receipt.slots), 0)).toBe(100);
    for (const receipt of receipts) {
      expect(receipt.sourceDigest).toBe(receipt.destinationDigest);
      expect(receipt.freezeIndex).toBeGreaterThan(0);
      expect(receipt.installIndex).toBeGreaterThan(0);
      expect(receipt.pauseMs).toBeGreaterThan(0);
      expect(receipt.pauseMs).toBeLessThan(100);
    }
    expect(world.plan.moves[0]).toMatchObject({ keys: 700, bytes: 7_000, moved: [[0, 99]] });
    expect(world.plan.moves[0]!.digest).toBe(world.shards.shard(2).totals([[0, 99]]).digest);
  });

  it('makes a batch resumable during its bulk copy, but not once it may be frozen', async () => {
    const world = await PlanWorld.make(2);
    world.fill([[0, 0]], 7);
    world.partialScans = 1;
    const callsWhileResumable: string[] = [];
    world.fault = ({ what }) => {
      if (world.controller.machine.batches().some(isResumable)) callsWhileResumable.push(what);
      return {};
    };
    world.elect();
    world.apply({ kind: 'move', slots: [[0, 0]], to: 2 });
    expect((await world.untilFinished()).status).toBe('done');
    expect(callsWhileResumable).toContain('copy');
    expect(callsWhileResumable).not.toContain('cut_over');
  });

  it('limits batch size and puts an oversized slot in its own batch', async () => {
    const world = await PlanWorld.make(2, 1, { batchKeys: 50, batchSlots: 20 });
    world.fill([[0, 9]], 10);
    world.fill([[10, 10]], 200);
    world.elect();
    world.apply({ kind: 'move', slots: [[0, 99]], to: 2 });
    await world.untilFinished();
    const receipts = world.controller.machine.receipts('p1');
    const sizes = receipts.map((receipt) => [formatSlots(receipt.slots), receipt.keys]);
    expect(sizes).toContainEqual(['0-4', 50]);
    expect(sizes).toContainEqual(['10', 200]);
    expect(Math.max(...receipts.map((receipt) => countSlots(receipt.slots)))).toBe(20);
    world.expectConsistent();
  });

  it('freezes one batch per source at a time, and only moving slots', { tags: 'slow' }, async () => {
    const world = await PlanWorld.make(2);
    world.fill([[0, 16_383]], 2);
    world.elect();
    world.apply({ kind: 'reshard', shards: 4 });
    const moving = world.plan.moves.map((move) => move.slots).reduce(unionSlots);
    const frozenAt = (id: number, slot: number): boolean =>
      world.shards.shard(id).slots.get(slot)?.state === SlotState.Frozen;
    let [freezes, max] = [0, 0];
    world.fault = (call) => {
      if (call.what !== 'copy') return {};
      freezes++;
      for (const id of [1, 2]) {
        const running = world.controller.machine
          .batches()
          .filter((batch) => batch.from === id && batch.phase === 'running');
        max = Math.max(max, running.filter((batch) => frozenAt(id, batch.slots[0]![0])).length);
        const stay = subtractSlots(ALL_SLOTS, moving);
        expect([...eachSlot(stay)].filter((slot) => frozenAt(id, slot))).toEqual([]);
      }
      return {};
    };
    expect((await world.untilFinished()).status).toBe('done');
    expect(freezes).toBeGreaterThan(10);
    expect(max).toBe(1);
  });

  it('Partial: serves migrated slots while another move is blocked', { tags: 'slow' }, async () => {
    const world = await PlanWorld.make(3);
    world.fill([[0, 16_383]], 1);
    world.down.add(2);
    world.elect();
    world.apply({ kind: 'reshard', shards: 4 });
    const moveOf = (from: number) => world.plan.moves.find((move) => move.from === from)!;
    await world.until(
      () => countSlots(moveOf(1).moved) + countSlots(moveOf(3).moved) === 2731,
      'the others do not arrive',
    );
    expect(moveOf(2).moved).toEqual([]);
    expect(world.plan.status).toBe('running');
    expect([...eachSlot(moveOf(1).slots)].every((slot) => world.shards.shard(4).serves(slot))).toBe(true);
    world.down.delete(2);
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
  });

  it('continues other moves when a destination fails during cutover', { tags: 'slow' }, async () => {
    const world = await PlanWorld.make(1);
    world.fill([[0, 16_383]], 1);
    world.writers([1, 5_000, 9_000, 12_000, 16_000], 3);
    let gone = false;
    world.fault = (call): Fault => {
      if (call.what !== 'install' || call.shard !== 2 || gone) return {};
      gone = true;
      world.down.add(2);
      return {};
    };
    world.elect();
    world.apply({ kind: 'reshard', shards: 3 });
    const moveTo = (to: number) => world.plan.moves.find((move) => move.to === to)!;
    await world.until(() => isMoved(moveTo(3)), 'the other move does not go on', 60_000);
    expect(isMoved(moveTo(2))).toBe(false);
    world.down.delete(2);
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
  });

  it.each([
    ['copy', 'during the copy'],
    ['probe', 'after the copy'],
  ])('stops exporting if the destination stays down from its %s call (%s)', async (step) => {
    const world = await PlanWorld.make(2, 1, { destinationTimeoutMs: 10_000 });
    world.fill([[4, 4]], 100);
    world.writers([4], 20);
    world.fault = (call) => {
      if (call.what === step && (step === 'copy' || world.calls.includes('copy'))) world.down.add(2);
      return {};
    };
    world.elect();
    world.apply({ kind: 'move', slots: [[4, 4]], to: 2 });
    const state = (): SlotState => world.shards.shard(1).slot(4).state;
    await world.until(() => state() === SlotState.Exporting, 'the export does not begin');
    await world.until(() => state() === SlotState.Own, 'the export never ends', 30_000);
    world.fault = () => ({});
    world.down.delete(2);
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
  });

  it('does not count leader changes as failures', { tags: 'slow' }, async () => {
    const world = await PlanWorld.make(2);
    world.fill([[4, 4]], 3_000);
    world.copyMs = 1;
    world.elect();
    world.apply({ kind: 'move', slots: [[4, 4]], to: 2 });
    const inFlight = (): boolean => world.controller.machine.batches().some(({ phase }) => phase === 'running');
    for (let i = 0; i < 30; i++) {
      await world.until(() => inFlight(), 'no batch begins');
      await world.scheduler.runFor(200);
      world.crash();
      world.elect();
    }
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
  });

  it('Unaffected: unreachable shards do not block the moves of others', { tags: 'slow' }, async () => {
    const world = await PlanWorld.make(6);
    for (const shard of [2, 3, 4, 5]) world.down.add(shard);
    world.elect();
    world.apply({ kind: 'reshard', shards: 7 });
    const arrived = (from: number): boolean => world.plan.moves.filter((move) => move.from === from).every(isMoved);
    await world.until(() => arrived(1) && arrived(6), 'the others do not arrive');
    world.down.clear();
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
  });

  it('keeps the pause short for a large slot', async () => {
    const world = await PlanWorld.make(2);
    world.fill([[4, 4]], 3_000);
    world.copyMs = 1;
    world.writers([4], 40);
    world.elect();
    world.apply({ kind: 'move', slots: [[0, 9]], to: 2, maxPauseMs: 50 });
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
    expect(maxPause(world)).toBeLessThan(50);
    expect(world.calls).not.toContain('thaw');
  });

  it('fails the plan if no cutover fits within the pause limit', { tags: 'slow' }, async () => {
    const world = await PlanWorld.make(2, 1, { attemptsMax: 3, freezesMax: 5 });
    busyKeys(world, 4, 0.5);
    world.copyMs = 10;
    world.elect();
    world.apply({ kind: 'move', slots: [[4, 4]], to: 2, maxPauseMs: 20 });
    const plan = await world.untilFinished();
    expect(plan.status).toBe('failed');
    expect(plan.reason).toContain('slot 4 and following');
    expect(plan.reason).toContain('3 times in a row');
    expect(plan.reason).toContain('cutover exceeded max_pause_ms (20 ms) in all 5 rounds');
    world.expectConsistent();
    expect(world.shards.shard(1).serves(4)).toBe(true);
    expect(world.calls.filter((call) => call === 'thaw')).toHaveLength(15);
    expect(plan.moves[0]!.pauseMs).toBeLessThan(60);
  });

  it('fences a late Install before thawing', async () => {
    const world = await PlanWorld.make(2);
    world.fill([[0, 9]], 3);
    world.writers([0, 5, 9], 2);
    let lost = 0;
    world.fault = (call): Fault =>
      call.what === 'install' && lost++ < 2
        ? { request: 'lost', duplicateAfterMs: world.random.between(60, 3_000) }
        : {};
    world.elect();
    world.apply({ kind: 'move', slots: [[0, 9]], to: 2, maxPauseMs: 50 });
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
    const steps = world.calls.filter((call) => ['cut_over', 'install', 'fence', 'thaw', 'unfreeze'].includes(call));
    expect(steps.slice(0, 4)).toEqual(['cut_over', 'install', 'fence', 'thaw']);
    expect(steps).not.toContain('unfreeze');
    expect(maxPause(world)).toBeGreaterThan(50);
    expect(maxPause(world)).toBeLessThan(80);
  });

  it('cuts over a slot that never runs out of changes', async () => {
    const world = await PlanWorld.make(2);
    busyKeys(world, 4, 4);
    world.copyMs = 5;
    world.elect();
    world.apply({ kind: 'move', slots: [[4, 4]], to: 2, maxPauseMs: 1_000 });
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
    expect(maxPause(world)).toBeLessThan(1_000);
  });

  it.each([2, 3, 4, 5, 6])(
    'does not slow other moves when a destination fails at probe %i',
    { tags: 'slow' },
    async (nth) => {
      const world = await PlanWorld.make(1, 1, { batchSlots: 100 });
      world.fill([[0, 16_383]], 1);
      world.elect();
      world.apply({ kind: 'reshard', shards: 3 });
      const moveTo = (to: number) => world.plan.moves.find((move) => move.to === to)!;
      let calls = 0;
      world.fault = (call) => {
        const isProbe = call.shard === 2 && ['ready', 'probe'].includes(call.what);
        if (isProbe && ++calls === nth) world.down.add(2);
        return {};
      };
      await world.until(() => world.down.has(2), 'nothing moves');
      const beganMs = world.scheduler.nowMs;
      await world.until(() => isMoved(moveTo(3)), 'the other move does not go on', 60_000);
      // There are about 50 batches, and each blocked cutover would cost 2 s.
      expect(world.scheduler.nowMs - beganMs).toBeLessThan(15_000);
      world.down.delete(2);
      expect((await world.untilFinished()).status).toBe('done');
      world.expectConsistent();
    },
  );

  it('freezes nothing more for a destination with an outstanding Fence', async () => {
    const world = await PlanWorld.make(2, 1, { batchSlots: 5 });
    world.fill([[0, 9]], 3);
    let full = false;
    world.fault = ({ what, shard }): Fault => {
      // The second batch is copied and waiting for the lock.
      if (what === 'install') full = true;
      return full && shard === 2 && what !== 'ready' ? { request: 'lost' } : {};
    };
    world.elect();
    world.apply({ kind: 'move', slots: [[0, 9]], to: 2, maxPauseMs: 200 });
    await world.until(() => full, 'nothing is installed');
    await world.scheduler.runFor(30_000);
    const source = world.shards.shard(1);
    expect([0, 1, 2, 3, 4, 5, 6, 7, 8, 9].filter((slot) => !source.serves(slot))).toHaveLength(5);
    full = false;
    world.fault = () => ({});
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
  });

  it('cancels promptly during a long copy', async () => {
    const world = await PlanWorld.make(2, 1, { batchBytes: 500 });
    world.fill([[4, 4]], 1_000);
    world.elect();
    world.apply({ kind: 'move', slots: [[4, 4]], to: 2, maxRate: 200 });
    await world.until(() => world.calls.includes('copy'), 'nothing is copied');
    await world.scheduler.runFor(1_000);
    const cancelledMs = world.scheduler.nowMs;
    world.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' });
    await world.until(() => world.plan.status === 'cancelled', 'it is not cancelled');
    expect(world.scheduler.nowMs - cancelledMs).toBeLessThan(1_000);
    await world.scheduler.runFor(60_000);
    world.expectConsistent();
    expect(world.shards.shard(1).serves(4)).toBe(true);
  });

  it('repeats a cutover whose response was lost, without thawing or copying again', async () => {
    const world = await PlanWorld.make(2);
    world.fill([[0, 9]], 3);
    world.writers([0, 5, 9], 2);
    let lost = 0;
    world.fault = (call): Fault => (call.what === 'cut_over' && lost++ < 1 ? { response: 'lost' } : {});
    world.elect();
    world.apply({ kind: 'move', slots: [[0, 9]], to: 2, maxPauseMs: 50 });
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
    const steps = world.calls.filter((call) => ['cut_over', 'install', 'fence', 'thaw', 'abort_import'].includes(call));
    expect(steps).toEqual(['cut_over', 'install', 'cut_over']);
    expect(world.copies.filter(({ since }) => since === null)).toHaveLength(1);
    expect(maxPause(world)).toBeLessThan(50 + 2 * 6);
  });

  it('thaws promptly after a source outage', async () => {
    const world = await PlanWorld.make(2);
    world.fill([[0, 9]], 3);
    world.elect();
    let [frozenMs, confirmedMs, installs] = [0, 0, 0];
    world.fault = (call): Fault => {
      if (call.what === 'cut_over') frozenMs ||= world.scheduler.nowMs;
      // The source is unreachable for a long time, and then the destination is.
      if (call.what === 'cut_over' && world.scheduler.nowMs < frozenMs + 20_000) return { response: 'lost' };
      if (call.what === 'cut_over') confirmedMs ||= world.scheduler.nowMs;
      if (call.what === 'install' && installs++ < 1_000 && !world.calls.includes('thaw')) return { request: 'lost' };
      return {};
    };
    world.apply({ kind: 'move', slots: [[0, 9]], to: 2, maxPauseMs: 50 });
    await world.until(() => world.calls.includes('thaw'), 'it is not thawed');
    expect(world.scheduler.nowMs - confirmedMs).toBeLessThan(200);
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
  });

  it('defers the cutover while commits are slow', async () => {
    const world = await PlanWorld.make(2);
    busyKeys(world, 4, 20);
    world.copyMs = 30;
    world.elect();
    world.apply({ kind: 'move', slots: [[4, 4]], to: 2, maxPauseMs: 50 });
    await world.scheduler.runFor(2_100);
    expect(world.calls).toContain('copy');
    expect(world.calls).not.toContain('cut_over');
    world.copyMs = 0.1;
    await world.until(() => world.calls.includes('install'), 'it is not frozen', 5_000);
    expect((await world.untilFinished()).status).toBe('done');
    expect(world.calls).not.toContain('thaw');
    world.expectConsistent();
    expect(maxPause(world)).toBeLessThan(50);
  });

  it('does not treat a short cutover timeout as a stall', { tags: 'slow' }, async () => {
    const world = await PlanWorld.make(6, 3);
    world.fill([[0, 16_383]], 1);
    let max = 0;
    const calls = new Map<number, number>();
    world.fault = (call): Fault => {
      const running = world.controller.machine.batches().filter(({ phase }) => phase === 'running');
      max = Math.max(max, running.length);
      if (call.what !== 'cut_over') return {};
      calls.set(call.shard, (calls.get(call.shard) ?? 0) + 1);
      return calls.get(call.shard)! % 4 === 1 ? { response: 'lost' } : {};
    };
    world.elect();
    world.apply({ kind: 'reshard', shards: 2, maxPauseMs: 50 });
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
    // All shards are on the same three nodes.
    expect(max).toBe(2);
  });

  it('copies one batch at a time under a rate limit', async () => {
    const world = await PlanWorld.make(2, 1, { batchKeys: 50, batchBytes: 500 });
    world.fill([[0, 19]], 10);
    world.elect();
    // 200 keys of 10 bytes take one second.
    world.apply({ kind: 'move', slots: [[0, 19]], to: 2, maxRate: 2_000 });
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
    const bulk = world.copies.filter(({ since, keys }) => since === null && keys > 0);
    expect(bulk.reduce((sum, { keys }) => sum + keys, 0)).toBe(200);
    const [first, last] = [bulk[0]!, bulk.at(-1)!];
    expect(last.startedMs + last.takesMs - first.startedMs).toBeGreaterThanOrEqual(1_000);
    for (let i = 1; i < bulk.length; i++)
      expect(bulk[i]!.startedMs).toBeGreaterThanOrEqual(bulk[i - 1]!.startedMs + bulk[i - 1]!.takesMs);
  });

  it('completes a rate-limited copy that outlasts the call timeout', async () => {
    const world = await PlanWorld.make(2, 1, { batchBytes: 500 });
    world.fill([[4, 4]], 1_000);
    world.elect();
    world.apply({ kind: 'move', slots: [[4, 4]], to: 2, maxRate: 200 });
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
  });

  it('aborts a batch with too many dirty keys', async () => {
    const world = await PlanWorld.make(2, 1, { dirtyKeysMax: 20, attemptsMax: 2, cutoverThreshold: 2 });
    world.fill([[4, 4]], 100);
    world.copyMs = 10;
    world.elect();
    let written = 0;
    const write = (): void => {
      world.shards.write(4, `new ${written++}`, 1);
      world.scheduler.after(5, write);
    };
    write();
    world.apply({ kind: 'move', slots: [[4, 4]], to: 2 });
    const plan = await world.untilFinished();
    expect([plan.status, plan.reason]).toEqual([
      'failed',
      expect.stringMatching(/ keys changed during the copy; the limit is 20/),
    ]);
    expect(world.shards.shard(1).serves(4)).toBe(true);
  });

  it('copies again after a digest mismatch', async () => {
    const world = await PlanWorld.make(2);
    world.fill([[0, 9]], 3);
    world.brokenCopies = 1;
    world.elect();
    world.apply({ kind: 'move', slots: [[0, 9]], to: 2 });
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
    expect(world.calls.filter((call) => call === 'cut_over').length).toBe(2);
    expect(world.calls).not.toContain('unfreeze');
  });

  it('aborts the import if the digests never match', async () => {
    const world = await PlanWorld.make(2, 1, { attemptsMax: 2 });
    world.fill([[0, 9]], 3);
    world.brokenCopies = Number.POSITIVE_INFINITY;
    world.elect();
    world.apply({ kind: 'move', slots: [[0, 9]], to: 2 });
    const plan = await world.untilFinished();
    expect(plan).toMatchObject({ status: 'failed', reason: expect.stringContaining('digests') });
    world.expectConsistent();
    expect(world.controller.map.epoch).toBe(1);
  });

  it('publishes if only the Install response was lost', async () => {
    const world = await PlanWorld.make(2);
    world.fill([[0, 9]], 3);
    world.fault = (call): Fault => (call.what === 'install' ? { response: 'lost' } : {});
    world.elect();
    world.apply({ kind: 'move', slots: [[0, 9]], to: 2, maxPauseMs: 3_000 });
    expect((await world.untilFinished()).status).toBe('done');
    expect(world.calls).toContain('fence');
    expect(world.calls).not.toContain('thaw');
    expect(world.calls).not.toContain('unfreeze');
    world.expectConsistent();
  });

  it('retries a copy whose response was lost', async () => {
    const world = await PlanWorld.make(2, 1, { callTimeoutMs: 500 });
    world.fill([[0, 9]], 3);
    world.fault = (call): Fault => (call.what === 'copy' && world.scheduler.nowMs < 300 ? { response: 'lost' } : {});
    world.elect();
    world.apply({ kind: 'move', slots: [[0, 9]], to: 2, maxPauseMs: 2_000 });
    expect((await world.untilFinished()).status).toBe('done');
    expect(world.calls).not.toContain('abort_import');
    expect(maxPause(world)).toBeLessThan(700);
  });

  it('releases at the source only after the publication is committed', async () => {
    const world = await PlanWorld.make(2);
    world.fill([[0, 9]], 3);
    let published = false;
    world.fault = (call): Fault => {
      if (call.what === 'release') expect(published).toBe(true);
      if (call.what !== 'propose publish' || published) return {};
      published = world.controller.machine.batches().some((batch) => batch.phase === 'published');
      return { request: world.scheduler.nowMs < 3_000 ? 'lost' : 'arrives' };
    };
    world.controller.machine.onChange(() => {
      published ||= world.controller.machine.batches().some((batch) => batch.phase === 'published');
    });
    world.elect();
    world.apply({ kind: 'move', slots: [[0, 9]], to: 2 });
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
  });

  it('moves slots back and forth without resurrecting old data', async () => {
    const world = await PlanWorld.make(2, 5);
    world.fill([[0, 9]], 3);
    world.writers([0, 5, 9], 2);
    // Every call is duplicated seconds later, often during the reverse move.
    world.fault = (call): Fault => (call.shard === 0 ? {} : { duplicateAfterMs: world.random.between(50, 9_000) });
    world.elect();
    for (let i = 0; i < 12; i++) {
      world.apply({ kind: 'move', slots: [[0, 9]], to: 2 - (i % 2) });
      await world.until(() => world.plan.status === 'done', 'a move does not finish');
    }
    await world.scheduler.runFor(20_000);
    world.expectConsistent();
  });

  it('pauses, resumes and cancels a plan', async () => {
    const world = await PlanWorld.make(1);
    world.fill([[0, 16_383]], 1);
    world.elect();
    world.apply({ kind: 'reshard', shards: 2 });
    await world.until(() => countSlots(world.plan.moves[0]!.moved) > 1_000, 'it does not begin');
    world.apply({ kind: 'plan_control', plan: 'p1', action: 'pause' });
    await world.until(() => world.controller.machine.batches().length === 0, 'what is in flight does not end');
    const moved = countSlots(world.plan.moves[0]!.moved);
    await world.scheduler.runFor(60_000);
    expect(countSlots(world.plan.moves[0]!.moved)).toBe(moved);
    world.apply({ kind: 'plan_control', plan: 'p1', action: 'resume' });
    await world.until(() => countSlots(world.plan.moves[0]!.moved) > moved, 'it does not go on');
    world.down.add(2);
    await world.scheduler.runFor(3_000);
    world.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' });
    world.down.delete(2);
    expect((await world.untilFinished()).status).toBe('cancelled');
    world.expectConsistent();
  });

  it.each([
    ['begin_export', 1, 'undone'],
    ['copy', 1, 'undone'],
    ['copy', 2, 'undone'],
    // A cutover in flight cannot be recalled.
    ['cut_over', 1, 'forward'],
    ['install', 1, 'forward'],
    ['propose publish', 1, 'forward'],
    ['release', 1, 'forward'],
    ['purged', 1, 'forward'],
  ] as const)('records a batch cancelled at %s call %i as %s', async (what, nth, outcome) => {
    const world = await PlanWorld.make(2);
    world.fill([[0, 9]], 20);
    world.writers([0, 3, 9], 4);
    world.elect();
    world.apply({ kind: 'move', slots: [[0, 9]], to: 2 });
    let seen = 0;
    world.fault = (call) => {
      if (call.what === what && ++seen === nth) world.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' });
      return {};
    };
    const { status, reason } = await world.untilFinished();
    expect(seen).toBeGreaterThanOrEqual(nth);
    const [move] = world.plan.moves;
    const whole = [[0, 9]];
    if (outcome === 'undone') {
      expect({ status, ...move }).toMatchObject({ status: 'cancelled', moved: [], forward: [], undone: whole });
    } else {
      expect({ status, ...move }).toMatchObject({ status: 'done', moved: whole, undone: [] });
      // Only slots published after the cancellation count as rolled forward.
      expect(move!.forward).toEqual(what === 'release' || what === 'purged' ? [] : whole);
    }
    expect(reason).toContain('cancelled by request');
    world.expectConsistent();
  });

  it('cancels a plan whose source is down and accepts a new one', async () => {
    const world = await PlanWorld.make(2);
    world.elect();
    world.down.add(1);
    world.apply({ kind: 'move', slots: [[0, 9]], to: 2 });
    await world.scheduler.runFor(30_000);
    world.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' });
    expect((await world.untilFinished()).status).toBe('cancelled');
    world.down.delete(1);
    world.apply({ kind: 'move', slots: [[0, 9]], to: 2 });
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
  });

  it('waits for a new shard to be created', { tags: 'slow' }, async () => {
    const world = await PlanWorld.make(1);
    world.elect();
    world.apply({ kind: 'reshard', shards: 2 });
    await world.scheduler.runFor(15);
    expect(world.shards.all.has(2)).toBe(false);
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
    expect(maxPause(world)).toBeLessThan(100);
  });

  it('retries after an unexpected exception', async () => {
    const world = await PlanWorld.make(2);
    world.fill([[0, 9]], 1);
    let thrown = 0;
    world.fault = (call): Fault => {
      if (call.what === 'copy' && thrown++ < 2) throw new TypeError('a bug behind the port');
      return {};
    };
    world.elect();
    world.apply({ kind: 'move', slots: [[0, 9]], to: 2 });
    expect((await world.untilFinished()).status).toBe('done');
    expect(world.events.join()).toContain('failed; will retry');
    world.expectConsistent();
  });

  it('sends nothing after it is stopped', async () => {
    const world = await PlanWorld.make(2);
    world.fill([[0, 999]], 3);
    const leader = world.elect();
    world.apply({ kind: 'move', slots: [[0, 999]], to: 2 });
    await world.until(() => world.calls.length > 12, 'it does not begin');
    leader.driver.stop();
    const sent = world.calls.length;
    await world.scheduler.runFor(60_000);
    expect(world.calls.length).toBe(sent);
    world.elect();
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
  });
});

describe('purge polling', () => {
  /** Returns the number of polls, and the delay in noticing the end of the purge. */
  async function movedWithPurgeOf(purgeMs: number): Promise<{ polls: number; lateMs: number }> {
    const world = await PlanWorld.make(2);
    world.fill([[0, 0]], 7);
    world.purgeMs = () => purgeMs;
    const polledMs: number[] = [];
    world.fault = ({ what }) => {
      if (what === 'purged') polledMs.push(world.scheduler.nowMs);
      return {};
    };
    world.elect();
    world.apply({ kind: 'move', slots: [[0, 0]], to: 2 });
    expect((await world.untilFinished()).status).toBe('done');
    world.expectConsistent();
    return { polls: polledMs.length, lateMs: polledMs.at(-1)! - polledMs[0]! - purgeMs };
  }

  it('polls a long purge about twice a second', async () => {
    const { polls, lateMs } = await movedWithPurgeOf(20_000);
    expect(polls).toBeLessThan(60);
    expect(lateMs).toBeLessThan(520);
  });

  it('notices the end of a short purge promptly', async () => {
    expect((await movedWithPurgeOf(180)).lateMs).toBeLessThan(70);
  });
});

describe('rate limiting', () => {
  /** Bytes per second. A slot with 1,000 keys of 10 bytes takes 20 s. */
  const RATE = 500;
  /** Just below the shortest copy timeout. */
  const COPY_MS = 11_900;

  it.each<[string, number, ControllerCommand]>([
    ['to one shard', 3, { kind: 'move', slots: [[0, 5]], to: 2, maxRate: RATE }],
    ['to four new shards', 1, { kind: 'reshard', shards: 5, maxRate: RATE }],
  ])('never overlaps rate-limited copies of large slots %s', { tags: 'slow' }, async (_, shards, plan) => {
    const world = await PlanWorld.make(shards, 1, { batchKeys: 100, batchBytes: 1_000 });
    for (let slot = 0; slot < 16_384; slot += 1_024) world.fill([[slot, slot]], 1_000);
    world.fill([[1, 5]], 1_000);
    world.elect();
    world.apply(plan);
    await world.scheduler.runFor(400_000);
    const bulk = world.copies
      .filter(({ since, keys }) => since === null && keys > 0)
      .map(({ startedMs: beganMs }) => beganMs);
    expect(bulk.length).toBeGreaterThan(5);
    const gaps = bulk.slice(1).map((beganMs, i) => beganMs - bulk[i]!);
    expect(Math.min(...gaps)).toBeGreaterThan(COPY_MS);
  });
});
