import * as fc from 'fast-check';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { ANONYMOUS } from '../../../../src/kv/api/auth/access.ts';
import { BytePool, Claim, Share, STALLED_MS } from '../../../../src/kv/server/admission/byte-pool.ts';
import { Clients, RequestClaim } from '../../../../src/kv/server/admission/clients.ts';
import { ClientTurnBudget, TurnScheduler } from '../../../../src/kv/server/admission/turn-scheduler.ts';

const MIB = 1_048_576;
const FOREVER = Number.POSITIVE_INFINITY;

let pool: BytePool;
beforeEach(() => {
  vi.useFakeTimers();
  pool = new BytePool(64 * MIB);
});
afterEach(() => void vi.useRealTimers());

const newShare = (): Share => new Share(pool, new ClientTurnBudget(new TurnScheduler()));

/** A request that waits for memory. */
function request(share: Share, mib: number, category = 'category', maxWaitMs = 8_000) {
  const claim = new Claim(share);
  const result = { claim, state: 'waiting' };
  claim.reservation(category).whenReserved(mib * MIB, maxWaitMs, (granted) => {
    result.state = granted ? 'granted' : 'refused';
  });
  return result;
}

/** Takes all that the share can get, as responses that are being sent. */
function fill(share: Share, categories: number): Claim[] {
  const claims: Claim[] = [];
  for (let i = 0; i < 100 * categories; i++) {
    const claim = new Claim(share);
    if (!claim.reservation(`category ${i % categories}`).trySet(MIB)) continue;
    claim.evict = () => {};
    claim.blockedSinceMs = performance.now();
    claims.push(claim);
  }
  return claims;
}

const countIn = (requests: readonly { state: string }[], state: string): number =>
  requests.filter((each) => each.state === state).length;

it.each([
  { categories: 1, mib: 32 },
  { categories: 100, mib: 48 },
])(
  'gives a client with $categories categories $mib of 64 MiB, and the next one room at once',
  ({ categories, mib }) => {
    expect(fill(newShare(), categories)).toHaveLength(mib);
    expect(request(newShare(), 16).state).toBe('granted');
  },
);

it("refuses a request whose client's turn comes only after the longest wait", () => {
  const share = newShare();
  share.turns.wait(() => {});
  const wait = vi.spyOn(share.turns, 'wait').mockImplementation(() => {});
  const requests = [1_000, 4_000, FOREVER].map((maxWaitMs) => request(share, 1, 'category', maxWaitMs));
  vi.advanceTimersByTime(2_000);
  for (const [start] of wait.mock.calls) start();
  expect(requests.map(({ state }) => state)).toEqual(['refused', 'granted', 'granted']);
  expect([pool.bytes, pool.counts.refused]).toEqual([2 * MIB, 1]);
});

it("stops at the limit of the client's role, but runs a larger request alone", () => {
  const share = Object.assign(newShare(), { limitBytes: 4 * MIB });
  const claims = fill(share, 3);
  expect(claims).toHaveLength(4);
  const large = request(share, 10);
  for (const claim of claims) claim.release();
  vi.advanceTimersByTime(100);
  expect([large.state, request(share, 1, 'other').state]).toEqual(['granted', 'waiting']);
});

it('takes memory from the largest of several clients for one that has none', () => {
  const shares = Array.from({ length: 4 }, newShare);
  for (const share of shares) fill(share, 100);
  const before = shares.map(({ bytes }) => bytes / MIB);
  const newcomer = request(newShare(), 12);
  expect(newcomer.state).toBe('waiting');
  vi.advanceTimersByTime(200);
  expect(newcomer.state).toBe('granted');
  expect(shares.map(({ bytes }) => bytes / MIB)).toEqual([before[0]! - 12, ...before.slice(1)]);
});

it('ends the stalled transfers of a client that is short of memory, and of no other', () => {
  const [idle, busy] = [newShare(), newShare()];
  const slow = new Claim(idle);
  slow.reservation('category').set(MIB);
  Object.assign(slow, { evict: () => {}, blockedSinceMs: 0 });
  const [moving] = fill(busy, 1);
  const stream = request(busy, 1, 'category 0', FOREVER);
  vi.advanceTimersByTime(STALLED_MS - 100);
  moving!.blockedSinceMs = performance.now();
  expect([stream.state, pool.counts.evicted]).toEqual(['waiting', 0]);
  vi.advanceTimersByTime(300);
  expect([stream.state, busy.bytes, idle.bytes]).toEqual(['granted', 2 * MIB, MIB]);
});

it('evicts until the pool is within its limit again', () => {
  const share = newShare();
  for (let i = 0; i < 10; i++)
    Object.assign(new Claim(share), { evict: () => {} })
      .reservation('category')
      .set(10 * MIB);
  vi.advanceTimersByTime(100);
  expect(pool.bytes).toBe(60 * MIB);
});

it('refuses most of a line that does not move within half a second, and then newcomers at once', () => {
  const share = newShare();
  const requests = Array.from({ length: 200 }, () => request(share, 16));
  vi.advanceTimersByTime(500);
  expect(['granted', 'waiting', 'refused'].map((state) => countIn(requests, state))).toEqual([2, 4, 194]);
  expect(request(share, 16).state).toBe('refused');
  vi.advanceTimersByTime(3_000);
  expect([countIn(requests, 'waiting'), pool.counts.refused]).toEqual([0, 199]);
});

it('serves all of a line that moves fast enough, in order', () => {
  const share = newShare();
  const requests = Array.from({ length: 100 }, () => request(share, 16));
  for (const each of requests) {
    vi.advanceTimersByTime(15);
    expect(each.state).toBe('granted');
    each.claim.release();
  }
});

it('serves a line at the size that its waiters need by then', () => {
  const share = newShare();
  let [mib, granted] = [16, 0];
  for (let i = 0; i < 30; i++)
    new Claim(share).reservation('category').whenReserved(
      () => mib * MIB,
      8_000,
      (ok) => (granted += Number(ok)),
    );
  const [first] = share.claims;
  mib = 0.25;
  first!.release();
  vi.advanceTimersByTime(500);
  expect(granted).toBe(30);
});

it('answers every request once and ends empty, in any order of events', { tags: 'slow' }, async () => {
  const step = fc.record({ share: fc.nat(2), category: fc.nat(2), mib: fc.nat(40), action: fc.nat(4), pick: fc.nat() });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 80, size: 'max' }), (steps) => {
      pool = new BytePool(64 * MIB);
      const shares = Array.from({ length: 3 }, newShare);
      const requests: ReturnType<typeof request>[] = [];
      for (const { share, category, mib, action, pick } of steps) {
        if (action < 3) requests.push(request(shares[share]!, mib, `${category}`, action === 0 ? FOREVER : 1_000));
        else if (action === 3) requests[pick % requests.length]?.claim.release();
        else vi.advanceTimersByTime(pick % 600);
        expect(pool.bytes).toBeLessThanOrEqual(pool.limitBytes);
      }
      for (let i = 0; i <= requests.length; i++) {
        for (const { claim, state } of requests) if (state === 'granted') claim.release();
        vi.advanceTimersByTime(60);
      }
      expect([countIn(requests, 'waiting'), pool.bytes]).toEqual([0, 0]);
      expect(shares.map(({ categories, claims }) => categories.size + claims.size)).toEqual([0, 0, 0]);
    }),
  );
});

it.each([
  ['limits.inflight_bytes', 'reservation', {}],
  ["its role's inflight_bytes", 'reservation', { inflight_bytes: 2 * MIB }],
  ['writes to commit', 'work', { inflight_bytes: 2 * MIB }],
] as const)('names the limit that a reservation has reached: %s', (text, kind, limits) => {
  const claim = new RequestClaim(new Clients(64 * MIB).of({ ...ANONYMOUS, limits }, undefined, false));
  const failed = Array.from({ length: 100 }, () => claim[kind]('category')).find((each) => !each.trySet(MIB));
  expect(failed!.rejection.detail).toContain(text);
});

it('does not blame memory if a request has waited too long for its turn', async () => {
  const share = newShare();
  vi.spyOn(share.turns, 'run').mockImplementation((work) => void setTimeout(work, 1_000));
  const reservation = new Claim(share).reservation('category');
  const isGranted = reservation.reserve(MIB, 500);
  await vi.advanceTimersByTimeAsync(1_000);
  expect([await isGranted, reservation.rejection.detail]).toEqual([false, expect.stringContaining('its turn')]);
});

/** Keeps 300 requests of 0.3 MiB going to a cluster that ends one per interval, and returns how long the last took. */
async function durationAt(intervalMs: number): Promise<number> {
  const share = new Clients(64 * MIB).of(ANONYMOUS, 'address', false).work;
  const started: { claim: Claim; atMs: number }[] = [];
  const send = () => {
    const claim = new Claim(share);
    claim.reservation('shard').whenReserved(0.3 * MIB, FOREVER, () => started.push({ claim, atMs: performance.now() }));
  };
  for (let i = 0; i < 300; i++) send();
  let tookMs = 0;
  for (let i = 0; i < 200; i++) {
    await vi.advanceTimersByTimeAsync(intervalMs);
    const { claim, atMs } = started.shift()!;
    tookMs = performance.now() - atMs;
    claim.release();
    send();
  }
  return tookMs;
}

it('admits only the work that a slow cluster finishes within a second, and keeps a fast one busy', async () => {
  expect(await durationAt(100)).toBeLessThan(1_000);
  expect((await durationAt(2)) / 2).toBeGreaterThan(30);
});
