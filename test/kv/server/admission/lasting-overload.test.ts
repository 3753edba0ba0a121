/** Floods a node's budgets with uploads, in front of a shard that finishes a write at a fixed interval. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { ANONYMOUS } from '../../../../src/kv/api/auth/access.ts';
import { workOf } from '../../../../src/kv/api/limits/allowance.ts';
import type { PoolReservation } from '../../../../src/kv/server/admission/byte-pool.ts';
import { Clients, RequestClaim } from '../../../../src/kv/server/admission/clients.ts';

const MIB = 1_048_576;
const VALUE_BYTES = 100 * 1_024;
const WRITE_MS = 40;

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

class Flood {
  readonly counts = { written: 0, rejected: 0 };
  isSending = true;
  readonly #client = new Clients(96 * MIB).of(ANONYMOUS, 'address', false);
  readonly #running: RequestClaim[] = [];

  constructor(clients: number) {
    for (let i = 0; i < clients; i++) this.send();
  }

  send(): void {
    const claim = new RequestClaim(this.#client);
    const deadlineMs = performance.now() + 4_000;
    claim.reservation('shard 1').whenReserved(2 * VALUE_BYTES, 4_000, (hasMemory) => {
      if (!hasMemory) return this.#end(claim, 'rejected');
      const work = claim.work('shard 1') as PoolReservation;
      work.whenReserved(workOf(1, VALUE_BYTES), deadlineMs - performance.now(), (mayRun) => {
        if (mayRun) this.#running.push(claim);
        else this.#end(claim, 'rejected');
      });
    });
  }

  #end(claim: RequestClaim, outcome: 'written' | 'rejected'): void {
    claim.release();
    this.counts[outcome]++;
    if (this.isSending) setTimeout(() => this.send(), 20);
  }

  /** Returns what has happened meanwhile. */
  run(durationMs: number, isShardUp = true) {
    const before = { ...this.counts };
    for (let ms = 0; ms < durationMs; ms += WRITE_MS) {
      vi.advanceTimersByTime(WRITE_MS);
      if (isShardUp && this.#running.length > 0) this.#end(this.#running.shift()!, 'written');
    }
    const { written, rejected } = this.counts;
    return { written: written - before.written, rejected: rejected - before.rejected };
  }
}

it('keeps the shard busy in a lasting overload, and leaves no backlog after it', () => {
  const flood = new Flood(250);
  flood.run(12_000);
  expect(flood.run(4_000).written).toBeGreaterThan(0.9 * (4_000 / WRITE_MS));
  flood.isSending = false;
  flood.run(1_000);
  expect(flood.run(4_000).written).toBe(0);
});

it('serves a long queue again after the overload', () => {
  const flood = new Flood(250);
  flood.run(12_000);
  flood.isSending = false;
  flood.run(3_000);
  for (let i = 0; i < 50; i++) flood.send();
  expect(flood.run(3_000)).toEqual({ written: 50, rejected: 0 });
});

it('does not take an outage of the shard for an overload', () => {
  const flood = new Flood(50);
  flood.run(2_000);
  expect(flood.run(12_000, false).rejected).toBeGreaterThan(0);
  flood.run(4_000);
  expect(flood.run(4_000)).toMatchObject({ written: 4_000 / WRITE_MS, rejected: 0 });
});
