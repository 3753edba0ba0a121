/**
 * Runs a move one step at a time, with random thaws and aborts, and checks the result of each step (see
 * docs/design/migration.md).
 */
import { expect } from 'vitest';
import type { PageRecord } from '../../../../../src/kv/api/format/page-codec.ts';
import type { KvStateMachine } from '../../../../../src/kv/storage/store/index.ts';
import type { SeededRandom } from '../../../../../src/seeded-random.ts';
import type { FreezeReceipt, MoveId, SlotRanges } from '../../../../../src/shardctrl/index.ts';
import { exportSince, freeze, HANDOFF, importPages, install } from './moves.ts';
import type { ReplicatedShard } from './replicated-shard.ts';

/** The probability per step while the source serves the slots. */
const ABORT_PROBABILITY = 0.02;
/** Pages resent before an install. */
const REPEATED_PAGES = 6;

type Phase = 'planned' | 'copying' | 'copied' | 'frozen' | 'aborting' | 'installed' | 'purging' | 'given' | 'aborted';

const BEFORE_FREEZE: ReadonlySet<Phase> = new Set<Phase>(['planned', 'copying', 'copied']);

export class RandomMove {
  readonly #random: SeededRandom;
  readonly #id: MoveId;
  readonly slots: SlotRanges;
  readonly #from: ReplicatedShard;
  readonly #to: ReplicatedShard;
  phase: Phase = 'planned';
  #round = 0;
  #receipt: FreezeReceipt | null = null;
  /** Where the bulk copy continues, under any leader. */
  #position: Buffer | null = null;
  /** Pages already delivered. */
  readonly #sent: PageRecord[][] = [];
  /** Where the copy of changes continues, or null during the bulk copy. Sequence numbers are local to each leader. */
  #copied: { readonly leader: KvStateMachine; readonly upTo: number } | null = null;

  constructor(random: SeededRandom, id: MoveId, slots: SlotRanges, from: ReplicatedShard, to: ReplicatedShard) {
    this.#random = random;
    this.#id = id;
    this.slots = slots;
    this.#from = from;
    this.#to = to;
  }

  step(): Promise<void> {
    if (BEFORE_FREEZE.has(this.phase) && this.#random.chance(ABORT_PROBABILITY)) return this.#abortBeforeFreeze();
    switch (this.phase) {
      case 'planned':
        return this.#begin();
      case 'copying':
        return this.#copyPage();
      case 'copied':
        return this.#afterCopy();
      case 'frozen':
        return this.#cutOver();
      case 'aborting':
        return this.#abort();
      case 'installed':
        return this.#release();
      default:
        return this.#awaitPurge();
    }
  }

  /**
   * Aborts before the freeze. No install is possible, so the source need not wait for the destination. `begin_export`
   * may still arrive.
   */
  async #abortBeforeFreeze(): Promise<void> {
    const step = { move: this.#id, slots: this.slots };
    if (this.phase === 'planned') this.#from.sendLate({ kind: 'begin_export', ...step });
    if (this.#random.chance(0.5)) expect(await this.#from.run({ kind: 'unfreeze', ...step })).toEqual({ kind: 'ok' });
    this.phase = 'aborting';
  }

  async #begin(): Promise<void> {
    expect(await this.#from.run({ kind: 'begin_export', move: this.#id, slots: this.slots })).toEqual({ kind: 'ok' });
    this.phase = 'copying';
  }

  async #copyPage(): Promise<void> {
    const { machine } = this.#from;
    const source =
      this.#copied === null
        ? machine.exportRecords(this.slots, this.#position)
        : machine.exportChanges(this.slots, this.#since);
    const records = await source.next({ rows: 100, bytes: this.#pageBytes() });
    const response = await this.#to.run({ kind: 'page', move: this.#id, slots: this.slots, records });
    if (response.kind === 'busy') {
      // An earlier move of the slots has yet to end there.
      expect(this.#to.machine.purged(this.slots)).toBe(false);
      return;
    }
    expect(response).toEqual({ kind: 'ok' });
    this.#sent.push(records);
    const { position } = source;
    if (Buffer.isBuffer(position)) this.#position = position;
    else this.#copied = { leader: machine, upTo: position ?? 0 };
    if (source.isDone) this.phase = 'copied';
  }

  get #since(): number {
    return this.#copied?.leader === this.#from.machine ? this.#copied.upTo : 0;
  }

  #pageBytes(): number {
    return this.#random.int(1, 2_000);
  }

  async #afterCopy(): Promise<void> {
    if (this.#random.chance(0.1)) this.phase = 'aborting';
    else if (this.#random.chance(0.4)) this.phase = 'copying';
    else {
      this.#round++;
      this.#receipt = await freeze(this.#from, this.#id, this.slots, this.#round);
      this.phase = 'frozen';
    }
  }

  /** Always leaves a delayed `install` in flight. */
  async #cutOver(): Promise<void> {
    const drained = this.#random.chance(0.7);
    if (drained) await this.#drain();
    const { digest, revision, clockMs } = this.#receipt!;
    this.#to.sendLate({ kind: 'install', ...this.#inRound(), digest, revision, clockMs, handoff: HANDOFF });
    if (this.#random.chance(0.15)) this.phase = 'aborting';
    else if (this.#random.chance(0.25)) await this.#thaw();
    else await this.#install(drained);
  }

  #inRound(): { readonly move: MoveId; readonly round: number; readonly slots: SlotRanges } {
    return { move: this.#id, round: this.#round, slots: this.slots };
  }

  /** If `drained`, the destination has all changes and the install must succeed. */
  async #install(drained: boolean): Promise<void> {
    const response = await install(this.#to, this.#id, this.slots, this.#receipt!, this.#round);
    if (response.kind === 'installed') this.phase = 'installed';
    else expect([response.kind, drained]).toEqual(['mismatch', false]);
  }

  /** Delivers the changes in random order, mixed with old pages. */
  async #drain(): Promise<void> {
    const copied = { leader: this.#from.machine, upTo: this.#from.machine.changeSequence };
    const changes = await exportSince(this.#from, this.slots, this.#since, this.#pageBytes());
    const repeated = this.#random.shuffle(this.#sent).slice(0, REPEATED_PAGES);
    await importPages(this.#to, this.#id, this.slots, this.#random.shuffle([...changes, ...repeated]));
    this.#sent.push(...changes);
    this.#copied = copied;
  }

  async #thaw(): Promise<void> {
    const step = this.#inRound();
    const fenced = await this.#to.run({ kind: 'fence', ...step });
    if (fenced.kind === 'installed') {
      // A delayed install succeeded.
      this.phase = 'installed';
      return;
    }
    expect(fenced).toEqual({ kind: 'ok' });
    expect(await this.#from.run({ kind: 'thaw', ...step })).toEqual({ kind: 'thawed' });
    // The source accepts writes again, so late commands of this round must have no effect.
    expect(await install(this.#to, this.#id, this.slots, this.#receipt!, this.#round)).toEqual({ kind: 'round_over' });
    this.phase = 'copied';
  }

  async #abort(): Promise<void> {
    const step = { move: this.#id, slots: this.slots };
    const response = await this.#to.run({ kind: 'abort_import', ...step });
    if (response.kind === 'installed') {
      this.phase = 'installed';
      return;
    }
    // An earlier move of the slots has yet to end there.
    if (response.kind === 'busy') return;
    expect(response).toEqual({ kind: 'aborted' });
    expect(await this.#from.run({ kind: 'unfreeze', ...step })).toEqual({ kind: 'ok' });
    this.phase = 'aborted';
  }

  async #release(): Promise<void> {
    expect(await this.#from.run({ kind: 'release', move: this.#id, slots: this.slots })).toEqual({ kind: 'ok' });
    this.phase = 'purging';
  }

  async #awaitPurge(): Promise<void> {
    if (this.#from.machine.purged(this.slots)) this.phase = 'given';
  }
}
