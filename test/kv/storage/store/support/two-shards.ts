/** Runs client writes and randomly ordered migration steps on two shards, against a model. */
import * as fc from 'fast-check';
import { expect } from 'vitest';
import type { KvCommand, KvResult } from '../../../../../src/kv/storage/store/index.ts';
import { type SlotRanges, slotOfKey } from '../../../../../src/shardctrl/index.ts';
import { ClientModel } from './client-model.ts';
import { del, EVERYTHING, idempotencyOf, put } from './commands.ts';
import { Machine } from './machine.ts';
import { exportAll, install, keysIn } from './moves.ts';

const MOVING: SlotRanges = [
  [0, 300],
  [8_000, 8_050],
];
export const KEYS = [...keysIn(MOVING, 3, 'm'), ...keysIn([[9_000, 16_000]], 2, 's')];

export type Step =
  | {
      readonly kind: 'put';
      readonly key: number;
      readonly value: number;
      readonly ttlMs: number;
      readonly idempotencyKey: number;
    }
  | { readonly kind: 'delete'; readonly key: number; readonly idempotencyKey: number }
  | { readonly kind: 'expire' }
  | { readonly kind: 'wait'; readonly ms: number }
  | { readonly kind: 'move'; readonly at: MoveStep };
/** `on` is the step that advances the move or completes its abort. */
type MoveStep =
  | 'on'
  | 'begin'
  | 'freeze'
  | 'copy'
  | 'install'
  | 'release'
  | 'sweep'
  | 'fence'
  | 'thaw'
  | 'abort'
  | 'unfreeze'
  | 'next';

const keyAt = fc.nat(KEYS.length - 1);
export const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({
      kind: fc.constant('put' as const),
      key: keyAt,
      value: fc.nat(99),
      ttlMs: fc.constantFrom(0, 0, 40, 900_000),
      idempotencyKey: fc.nat(4),
    }),
  },
  { weight: 3, arbitrary: fc.record({ kind: fc.constant('delete' as const), key: keyAt, idempotencyKey: fc.nat(4) }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('expire' as const) }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('wait' as const), ms: fc.constantFrom(20, 50, 600_000) }) },
  {
    weight: 12,
    arbitrary: fc.record({
      kind: fc.constant('move' as const),
      at: fc.constantFrom<MoveStep>(
        'on',
        'on',
        'on',
        'on',
        'on',
        'on',
        'on',
        'on',
        'begin',
        'freeze',
        'copy',
        'install',
        'release',
        'sweep',
        'fence',
        'thaw',
        'abort',
        'unfreeze',
        'next',
      ),
    }),
  },
);

/**
 * The driver reorders and repeats steps and loses results, but obeys the protocol: unfreeze only after the abort, thaw
 * after the fence, release after the install is published, and a new move only after this one has ended on both shards.
 */
export class TwoShards {
  readonly shards: Machine[] = [];
  readonly clients = new ClientModel();
  nowMs = 1_000_000;
  owner = 0;
  move = 1;
  round = 1;
  receipt: { digest: string; revision: number; clockMs: number } | null = null;
  phase: 'running' | 'published' | 'aborted' | 'ended' = 'running';
  fenced = false;
  done = 0;
  pages: Awaited<ReturnType<typeof exportAll>> = [];

  async start(): Promise<void> {
    this.shards.push(await Machine.create(), await Machine.create());
    await this.run(0, { kind: 'init', slots: EVERYTHING });
  }

  async run(shard: number, command: KvCommand): Promise<KvResult> {
    const machine = this.shards[shard]!;
    machine.nowMs = this.nowMs;
    return machine.run(command);
  }

  serving(key: string): number[] {
    return [0, 1].filter((shard) => this.shards[shard]!.machine.serves(slotOfKey(Buffer.from(key))));
  }

  async write(step: Extract<Step, { kind: 'put' | 'delete' }>): Promise<void> {
    const key = KEYS[step.key]!;
    const fingerprint = step.kind === 'put' ? step.value : 200;
    const idempotency = step.idempotencyKey === 0 ? null : idempotencyOf(`t${step.idempotencyKey}`, fingerprint);
    const options = idempotency === null ? {} : { idempotency };
    const command =
      step.kind === 'put' ? put(key, `v${step.value}`, { ...options, ttlMs: step.ttlMs }) : del(key, options);
    const [shard] = this.serving(key);
    const results = await Promise.all([0, 1].map((each) => this.run(each, command)));
    for (const each of [0, 1]) if (each !== shard) expect(results[each]!.kind).toBe('not_serving');
    if (shard === undefined) return;
    this.clients.judge(command, results[shard]!, this.nowMs);
  }

  async drive(step: MoveStep): Promise<void> {
    const at = step === 'on' ? this.following() : step;
    if (step === 'on') this.done++;
    const [from, to] = [this.owner, 1 - this.owner];
    const { move, round } = this;
    const slots = MOVING;
    switch (at) {
      case 'begin':
        await this.run(from, { kind: 'begin_export', move, slots });
        return;
      case 'freeze': {
        const answer = await this.run(from, { kind: 'freeze', move, round, slots });
        if (answer.kind === 'frozen') this.receipt = answer.receipt;
        return;
      }
      case 'copy':
        // Resend old pages along with the new ones.
        this.pages.push(...(await exportAll(this.shards[from]!, slots, 120)));
        if (this.shards[from]!.machine.moveOf(0) !== move) this.pages = [];
        for (const records of this.pages) await this.run(to, { kind: 'page', move, slots, records });
        return;
      case 'install': {
        if (this.receipt === null) return;
        const answer = await install(this.shards[to]!, move, slots, this.receipt, round);
        if (answer.kind === 'installed' && this.phase === 'running') this.phase = 'published';
        return;
      }
      case 'fence': {
        const answer = await this.run(to, { kind: 'fence', move, round, slots });
        this.fenced = answer.kind === 'ok';
        return;
      }
      case 'thaw':
        if (!this.fenced) return;
        if ((await this.run(from, { kind: 'thaw', move, round, slots })).kind !== 'thawed') return;
        this.round++;
        this.fenced = false;
        this.receipt = null;
        return;
      default:
        return this.end(at, from, to);
    }
  }

  async end(at: 'release' | 'sweep' | 'abort' | 'unfreeze' | 'next', from: number, to: number): Promise<void> {
    const { move } = this;
    const slots = MOVING;
    switch (at) {
      case 'release':
        if (this.phase === 'published') await this.run(from, { kind: 'release', move, slots });
        return;
      case 'sweep':
        for (const shard of this.shards) await shard.sweep(2);
        if (this.phase === 'published' && this.shards[from]!.machine.purged(slots)) this.phase = 'ended';
        return;
      case 'abort': {
        const answer = await this.run(to, { kind: 'abort_import', move, slots });
        if (answer.kind === 'aborted') this.phase = 'aborted';
        return;
      }
      case 'unfreeze':
        if (this.phase !== 'aborted') return;
        expect((await this.run(from, { kind: 'unfreeze', move, slots })).kind).toBe('ok');
        return;
      case 'next':
        if (
          this.phase === 'aborted' &&
          this.shards[from]!.machine.highestMoveOf(0) === move &&
          this.shards[from]!.machine.serves(0)
        ) {
          if (this.shards[from]!.machine.moveOf(0) === move) return;
        } else if (this.phase !== 'ended') return;
        if (this.phase === 'ended') this.owner = to;
        this.move++;
        this.round = 1;
        this.phase = 'running';
        this.receipt = null;
        this.fenced = false;
        this.pages = [];
    }
  }

  following(): Exclude<MoveStep, 'on'> {
    const course = {
      running: ['begin', 'freeze', 'copy', 'install'],
      published: ['release', 'sweep'],
      aborted: ['unfreeze', 'sweep', 'next'],
      ended: ['next'],
    } as const;
    const steps = course[this.phase];
    return steps[this.done % steps.length]!;
  }

  check(): void {
    for (const key of KEYS) {
      const serving = this.serving(key);
      expect(serving.length, `owners of ${key}`).toBeLessThanOrEqual(1);
      if (serving.length === 0) continue;
      this.clients.checkLookup(this.shards[serving[0]!]!.machine, Buffer.from(key));
    }
  }
}
