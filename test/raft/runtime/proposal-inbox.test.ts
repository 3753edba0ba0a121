/** Tests proposal batching and lingering. */
import { describe, expect, it } from 'vitest';
import { ProposalInbox } from '../../../src/raft/runtime/proposal-inbox.ts';
import { SimClock, SimScheduler } from '../../support/clock.ts';

const WAITER = { applied: () => {}, rejected: () => {}, unknown: () => {} };

/** Drives an inbox as `Replica` does: on each proposal and each wakeup. */
class Leader {
  readonly scheduler = new SimScheduler();
  readonly inbox = new ProposalInbox(new SimClock(this.scheduler), () => this.turn());
  /** Sizes of the appends, in order. */
  readonly appends: number[] = [];
  pending = 0;
  appending = false;

  propose(count: number, bytes = 100): void {
    for (let i = 0; i < count; i++) this.inbox.add(Buffer.alloc(bytes), WAITER);
    this.turn();
  }

  turn(): void {
    const taken = this.inbox.take(this.pending, this.appending).length;
    if (taken === 0) return;
    this.appends.push(taken);
    this.pending += taken;
    this.appending = true;
  }

  durable(): void {
    this.appending = false;
    this.turn();
  }

  complete(): void {
    this.pending = 0;
  }

  /** Completes the append in flight and all pending proposals. */
  done(): void {
    this.durable();
    this.complete();
  }

  /** A leader that has served one batch of `count` concurrent clients. */
  static async after(count: number): Promise<Leader> {
    const leader = new Leader();
    leader.propose(count);
    leader.done();
    return leader;
  }
}

describe('ProposalInbox', () => {
  it('batches only behind an append in flight at low concurrency', () => {
    const leader = new Leader();
    leader.propose(1);
    leader.propose(2);
    leader.propose(1);
    expect(leader.appends).toEqual([1]);
    leader.durable();
    expect(leader.appends).toEqual([1, 3]);
  });

  it('lingers until the batch matches recent concurrency', () => {
    const leader = new Leader();
    leader.propose(5);
    leader.propose(27);
    leader.done();
    expect(leader.appends).toEqual([5]);
    leader.propose(4);
    expect(leader.appends).toEqual([5]);
    leader.propose(1);
    expect(leader.appends).toEqual([5, 32]);
  });

  it('lingers for at most 2 ms after the previous append', async () => {
    const leader = await Leader.after(32);
    leader.propose(20);
    await leader.scheduler.runFor(1.9);
    expect(leader.appends).toEqual([32]);
    await leader.scheduler.runFor(0.2);
    expect(leader.appends).toEqual([32, 20]);

    const slow = await Leader.after(32);
    slow.propose(32);
    slow.complete();
    slow.propose(20);
    await slow.scheduler.runFor(50);
    slow.durable();
    expect(slow.appends).toEqual([32, 32]);
    slow.propose(12);
    expect(slow.appends).toEqual([32, 32, 32]);
  });

  it('backs off when lingering keeps timing out', async () => {
    const leader = await Leader.after(32);
    let waits = 0;
    for (let i = 0; i < 2_000; i++) {
      // Alternate between eight and seven clients.
      const before = leader.appends.length;
      leader.propose(8 - (i % 2));
      if (leader.appends.length === before) waits++;
      await leader.scheduler.runFor(5);
      expect(leader.appends.length).toBe(before + 1);
      leader.done();
    }
    expect(waits).toBeLessThan(50);
  });

  it('releases a large batch immediately', async () => {
    const leader = await Leader.after(32);
    leader.propose(1, 255 * 1024);
    expect(leader.appends).toEqual([32]);
    leader.propose(1, 2_000);
    expect(leader.appends).toEqual([32, 2]);
  });

  it('cancels its timer when drained', async () => {
    const leader = await Leader.after(32);
    leader.propose(20);
    expect(leader.inbox.drain()).toHaveLength(20);
    expect(leader.inbox.empty).toBe(true);
    await leader.scheduler.runFor(10);
    expect(leader.appends).toEqual([32]);
    expect(leader.scheduler.idle).toBe(true);
  });
});
