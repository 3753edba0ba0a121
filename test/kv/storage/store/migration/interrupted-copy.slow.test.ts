/** Tests that a copy of served slots converges on the frozen source however it is interrupted. */
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { copyAndInstall, copyChanges, copyRecords } from '../../../../../src/kv/reshard/migration/copy-slots.ts';
import {
  ShardUnavailable,
  type SlotRanges,
  type SlotResponse,
  slotOfKey,
  slotsOf,
} from '../../../../../src/shardctrl/index.ts';
import { del, EVERYTHING, idempotencyOf, put } from '../support/commands.ts';
import { Machine } from '../support/machine.ts';
import { copyJob, exportSince, freeze, install, keysIn } from '../support/moves.ts';

const SLOTS: SlotRanges = [[0, 8_191]];
const KEYS = keysIn(SLOTS, 6);
/** Two of these fill a page. */
const LARGE = 'v'.repeat(20_000);

type Change =
  | { readonly kind: 'put'; readonly key: number; readonly ttl: boolean; readonly request: number }
  | { readonly kind: 'delete'; readonly key: number }
  | { readonly kind: 'time' };
/** `pages` is the number of pages confirmed before the interruption. */
interface Copy {
  readonly kind: 'copy';
  readonly pages: number;
  /** Client operations between pages. */
  readonly meanwhile: readonly Change[];
  readonly restart: boolean;
  /** The call returns after one page. */
  readonly isShort: boolean;
}

const key = fc.nat(KEYS.length - 1);
const change: fc.Arbitrary<Change> = fc.oneof(
  {
    weight: 4,
    arbitrary: fc.record({ kind: fc.constant('put' as const), key, ttl: fc.boolean(), request: fc.nat(3) }),
  },
  { weight: 3, arbitrary: fc.record({ kind: fc.constant('delete' as const), key }) },
  { weight: 1, arbitrary: fc.constant({ kind: 'time' as const }) },
);
const copy: fc.Arbitrary<Copy> = fc.record({
  kind: fc.constant('copy' as const),
  pages: fc.oneof(fc.nat(3), fc.constant(99)),
  meanwhile: fc.array(change, { maxLength: 6 }),
  restart: fc.boolean(),
  isShort: fc.boolean(),
});

async function applyChange(shard: Machine, step: Change): Promise<void> {
  if (step.kind === 'put') {
    const options = { ttlMs: step.ttl ? 40_000 : 0, idempotency: idempotencyOf(`t${step.request}`, step.request) };
    await shard.run(put(KEYS[step.key]!, LARGE, step.request === 0 ? { ttlMs: options.ttlMs } : options));
  } else if (step.kind === 'delete') {
    await shard.run(del(KEYS[step.key]!));
  } else {
    shard.nowMs += 30_000;
    const due = await shard.machine.nextExpireCommand(shard.nowMs, 100);
    if (due !== null) await shard.run(due);
  }
}

it('sends the changes of many slot ranges in one page', async () => {
  const shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
  const keys = ['a', 'b', 'c', 'd'];
  const slots = slotsOf(keys.map((key) => slotOfKey(Buffer.from(key))).sort((a, b) => a - b));
  expect(slots.length).toBeGreaterThan(2);
  await shard.run({ kind: 'begin_export', move: 7, slots });
  for (const key of keys) await shard.run(put(key, 'value'));
  expect((await exportSince(shard, slots, 0, 1_000)).map(({ length }) => length)).toEqual([4]);
});

it('resumes an interrupted copy under puts, deletes and expiry', async () => {
  await fc.assert(
    fc.property(
      fc.array(change, { maxLength: 12 }),
      fc.array(fc.oneof(change, copy), { maxLength: 14 }),
      async (before, steps) => {
        const [from, to] = [await Machine.create(), await Machine.create()];
        await from.run({ kind: 'init', slots: EVERYTHING });
        for (const step of before) await applyChange(from, step);
        await from.run({ kind: 'begin_export', move: 7, slots: SLOTS });
        let since: number | null = null;
        let cursor: string | null = null;
        const copyOnce = async (pages: number, meanwhile: readonly Change[], isShort = false): Promise<boolean> => {
          let [sent, at] = [0, 0];
          const send = async (page: Buffer): Promise<SlotResponse> => {
            if (sent++ >= pages) throw new ShardUnavailable('broken off');
            const answer = to.applyBytes(page) as SlotResponse;
            await to.endRound();
            const next = meanwhile[at++];
            if (next !== undefined) await applyChange(from, next);
            return answer;
          };
          const job = { ...copyJob(from.machine, SLOTS, send), shouldStop: () => isShort };
          const copied = await (since === null ? copyRecords(job, cursor) : copyChanges(job, since)).catch(() => null);
          if (copied === null) return false;
          cursor = copied.scan?.cursor ?? null;
          if (cursor === null) since = copied.upTo;
          return true;
        };
        for (const step of steps) {
          if (step.kind !== 'copy') await applyChange(from, step);
          else {
            await copyOnce(step.pages, step.meanwhile, step.isShort);
            if (!step.restart) continue;
            // A restart reassigns the sequence numbers.
            await from.reopen();
            if (since !== null) since = 0;
          }
        }
        expect(await copyOnce(Number.POSITIVE_INFINITY, [])).toBe(true);
        const receipt = await freeze(from, 7, SLOTS);
        expect(await copyOnce(Number.POSITIVE_INFINITY, [])).toBe(true);
        expect(await install(to, 7, SLOTS, receipt)).toMatchObject({ kind: 'installed' });
        expect(to.machine.slotTotals(SLOTS)).toEqual(from.machine.slotTotals(SLOTS));
      },
    ),
    { seed: 11, numRuns: 150 },
  );
});

it('sends no install once the cutover is late', async () => {
  const from = await Machine.create();
  await from.run({ kind: 'init', slots: EVERYTHING });
  await from.run({ kind: 'begin_export', move: 7, slots: EVERYTHING });
  for (let i = 0; i < 40; i++) from.apply(put(`key-${i}`, 'v'.repeat(32 * 1024)));
  const job = copyJob(from.machine, EVERYTHING, async () => ({ kind: 'ok' }));
  const shouldStop = () => job.stream.sent.records > 0;
  expect(await copyAndInstall({ ...job, shouldStop }, 0, Buffer.from('install'))).toEqual({ upTo: 16 });
});
