/**
 * Carries out one batch: the driver's half of a move in the guards table of resharding.md (and of `Move` in the model).
 *
 *   running     BeginExport, copy while serving, then in rounds: catch up, cut over (Freeze, last changes and Install) → publish;
 *               what takes longer than a pause may last is thawed (Bar, Thaw) and tried again in the next round
 *   cancelling  AbortImport until `aborted` (`installed`: publish after all) → Unfreeze → batch_aborted; Unfreeze comes first, too,
 *               where nothing can be frozen
 *   published   Delete, wait for the purge → batch_done
 *
 * It starts from what the controller's log says and repeats every step from there: a shard that has carried out a step
 * already says so. A batch that an earlier driver has begun and not published is undone, for nobody knows in which round it
 * was; unless it turns out to be installed.
 */

import { type Asker, FOREVER, type LeaderScope, type Patience } from '../leader-scope.js';
import type { Batch, BatchReceipt, PlanState } from '../model/plan.js';
import { shardName } from '../model/shard-map.js';
import type {
  ChangeCursor,
  CopyRequest,
  CopyResponse,
  CutoverRequest,
  CutoverResponse,
  FreezeReceipt,
  Installed,
  SlotCommand,
  SlotResponse,
  SlotTotals,
} from '../model/shard-port.js';
import { formatSlots } from '../model/slot-ranges.js';
import type { FrozenGate } from './cutover-lock.js';

type Forward =
  | { readonly kind: 'published' }
  /** Another driver has ended the batch. */
  | { readonly kind: 'ended' }
  | { readonly kind: 'give_up'; readonly reason: string };

/** How a round ended. */
type Round =
  | Forward
  /** The source serves again. `mark` null: everything has to be copied anew. */
  | { readonly kind: 'thawed'; readonly mark: ChangeCursor | null }
  /** It was not frozen: one of the shards did not answer in time. */
  | { readonly kind: 'not_frozen'; readonly mark: ChangeCursor }
  /** Nor then: what it takes to install would not have fitted into the pause just now. */
  | { readonly kind: 'deferred'; readonly mark: ChangeCursor };

/** What is to be thawed, once others may freeze. */
interface ToThaw {
  readonly kind: 'to_thaw';
  readonly receipt: FreezeReceipt;
  readonly mark: ChangeCursor | null;
}

type GiveUp = Extract<Forward, { kind: 'give_up' }>;

/** What a copy came to: done up to the mark, or why the batch is given up, or out of time. */
type CopyStep = Extract<CopyResponse, { kind: 'copied' }> | GiveUp | null;

const giveUp = (reason: string): GiveUp => ({ kind: 'give_up', reason });

export class BatchRun implements Asker {
  readonly #tenure: LeaderScope;
  readonly #gate: FrozenGate;
  readonly #batch: Batch;
  /** Why it is undone: somebody was at it before, and may have frozen it, so that nobody knows since when. null: nobody was. */
  readonly #inherited: string | null;
  readonly #onStalled: () => void;
  #stalled = false;
  /** Monotonic time of asking for the cut-over, while that round is frozen, or may be. */
  #frozeMs: number | null = null;
  /** Of rounds that are over. */
  #longestPauseMs = 0;
  #copies = 0;
  #deferrals = 0;

  constructor(tenure: LeaderScope, gate: FrozenGate, batch: Batch, inherited: string | null, onStalled: () => void) {
    this.#tenure = tenure;
    this.#gate = gate;
    this.#batch = batch;
    this.#inherited = inherited;
    this.#onStalled = onStalled;
  }

  /** A shard does not answer: another batch may take its place. */
  get isStalled(): boolean {
    return this.#stalled;
  }

  stalled(stalled: boolean): void {
    if (stalled === this.#stalled) return;
    this.#stalled = stalled;
    this.#onStalled();
  }

  /** Resolves when the batch is no longer in flight, or another driver has taken it further. */
  async run(): Promise<void> {
    const { phase } = this.#batch;
    if (phase === 'published') return this.#cleanUp();
    const forward = await this.#forward(phase);
    if (forward.kind === 'ended') return;
    if (forward.kind === 'published') return this.#cleanUp();
    if ((await this.#undo(forward.reason)) === 'published') await this.#cleanUp();
  }

  // ----------------------------------------------------------------------------------------------------------- forward

  #forward(phase: Batch['phase']): Promise<Forward> | Forward {
    if (phase !== 'running') return giveUp(this.#batch.reason ?? 'cancelled');
    if (this.#inherited !== null) return giveUp(this.#inherited);
    return this.#goForward();
  }

  get #untilWoundUp(): Patience {
    return { untilMs: null, enough: () => this.#tenure.windingUp(this.#batch.plan) };
  }

  async #goForward(): Promise<Forward> {
    const { from } = this.#batch;
    const wanted = ['ok', 'undone', 'ended', 'stale'] as const;
    const begun = await this.#settle(this.#command('begin_export'), from, wanted, this.#untilWoundUp);
    if (begun === null) return PLAN_ENDS;
    if (begun.kind !== 'ok') return giveUp(`${shardName(from)} answered ${begun.kind} to BeginExport`);
    let mark: ChangeCursor | null = null;
    const { freezesMax, notReadyMax: turnsMax } = this.#tenure.settings;
    let turns = 0;
    for (let round = 1; round <= freezesMax; ) {
      const ended = await this.#round(round, mark);
      if (ended.kind !== 'thawed' && ended.kind !== 'not_frozen' && ended.kind !== 'deferred') return ended;
      mark = ended.mark;
      if (ended.kind === 'thawed') round++;
      else if (ended.kind === 'not_frozen' && ++turns >= turnsMax) return this.#neverFrozen(turns);
      const tries = { thawed: round, not_frozen: turns, deferred: this.#deferrals }[ended.kind];
      await this.#tenure.sleep(this.#tenure.backOffMs(tries));
    }
    const { max_pause_ms: maxPauseMs } = this.#tenure.planOf(this.#batch.plan) ?? {};
    return giveUp(
      `in ${freezesMax} rounds the last changes were never installed within the pause of ${maxPauseMs} ms (max_pause_ms)`,
    );
  }

  #neverFrozen(turns: number): GiveUp {
    const { from, to } = this.#batch;
    const { callTimeoutMs } = this.#tenure.settings;
    return giveUp(
      `${turns} times ${shardName(from)} and ${shardName(to)} were not ready for a freeze within ${callTimeoutMs} ms`,
    );
  }

  /** Everything that can be copied while the source serves; then, when it is this batch's turn, the rest. */
  async #round(round: number, since: ChangeCursor | null): Promise<Round> {
    const copied = await this.#catchUp(since, this.#untilWoundUp, this.#tenure.settings.catchUpPassesMax);
    if (copied === null) return PLAN_ENDS;
    if (copied.kind === 'give_up') return copied;
    // A copy of nothing asks nothing of the destination: as long as it is away, others of this source have their turn.
    const away = await this.#untilThere();
    if (away !== null) return away;
    const ended = await this.#whenItsTurn(round, copied.mark);
    // Others may freeze meanwhile: the destination, which has to say its word, may be away for long.
    return ended.kind === 'to_thaw' ? this.#thaw(round, ended.receipt, ended.mark) : ended;
  }

  async #whenItsTurn(round: number, since: ChangeCursor): Promise<Round | ToThaw> {
    const leave = await this.#gate.enter(this.#batch.from);
    try {
      // Nobody waits long for his turn because of a shard that does not answer; and nothing is frozen for one that is away.
      const patience = soonerOf(this.#untilWoundUp, this.#in(this.#tenure.settings.callTimeoutMs));
      // It was served while it waited for its turn. Once: what is busy is never drained, and what is left may follow while frozen.
      const beganMs = this.#nowMs;
      const caughtUp = await this.#catchUp(since, patience, 1);
      const tookMs = this.#nowMs - beganMs;
      if (caughtUp?.kind === 'give_up') return caughtUp;
      const plan = this.#tenure.planOf(this.#batch.plan);
      if (plan === null || plan.ending !== null) return PLAN_ENDS;
      const ready = caughtUp !== null && (await this.#destinationReady(patience));
      if (!ready || this.#gate.owes(this.#batch.to)) return { kind: 'not_frozen', mark: since };
      if (this.#defers(caughtUp, tookMs, plan.max_pause_ms)) return { kind: 'deferred', mark: caughtUp.mark };
      return await this.#cutOver(plan, round, caughtUp.mark);
    } finally {
      leave();
    }
  }

  /** A few changes took about as long as Freeze will, and Install behind the next ones. Some times it is worth a wait. */
  #defers({ records }: { readonly records: number }, tookMs: number, pauseMs: number): boolean {
    const { deferralsMax, cutoverThreshold: drainedAt } = this.#tenure.settings;
    const slow = records > 0 && records <= drainedAt && 2 * tookMs > pauseMs;
    if (!slow || this.#deferrals >= deferralsMax) return false;
    this.#deferrals++;
    return true;
  }

  #destinationReady(patience: Patience): Promise<boolean> {
    return this.#isReady(this.#batch.to, patience);
  }

  async #isReady(shard: number, patience: Patience): Promise<boolean> {
    const { shards } = this.#tenure;
    return (await this.#tenure.ask(this, (timeoutMs) => shards.ready(shard, timeoutMs), patience)) !== null;
  }

  /**
   * The source notes what changes, in memory too: it does not do so for ever for a destination that is away, or has full disks. And what
   * is frozen for such a one stays so. null: it is there.
   */
  async #untilThere(): Promise<GiveUp | null> {
    const { to, plan } = this.#batch;
    const { settings, shards } = this.#tenure;
    const { destinationTimeoutMs: destinationPatienceMs } = settings;
    const patience = soonerOf(this.#untilWoundUp, this.#in(destinationPatienceMs));
    if ((await this.#tenure.ask(this, (timeoutMs) => shards.probeWritable(to, timeoutMs), patience)) !== null)
      return null;
    if (this.#tenure.windingUp(plan)) return PLAN_ENDS;
    const silent = `${shardName(to)} took nothing in for ${destinationPatienceMs / 1000} s`;
    return giveUp(`${silent}: it has no leader, or its disks are full`);
  }

  /** Drains until little is left, or it does not get less: then a frozen slot, which changes no more, has to do. */
  async #catchUp(since: ChangeCursor | null, patience: Patience, drainsMax: number): Promise<CopyStep> {
    const { cutoverThreshold: drainedAt, dirtyKeysMax: notesMax } = this.#tenure.settings;
    let mark = since;
    for (let drains = 1; ; drains++) {
      const copied = await this.#copy(mark, patience);
      if (copied === null || copied.kind === 'give_up') return copied;
      if (copied.left > notesMax)
        return giveUp(`${copied.left} keys changed while they were copied, more than the ${notesMax} that may wait`);
      if (copied.left <= drainedAt || drains >= drainsMax) return copied;
      mark = copied.mark;
    }
  }

  /** null: patience has run out. All records of a huge slot take as long as they take: the time for it doubles. */
  async #copy(since: ChangeCursor | null, patience: Patience): Promise<CopyStep> {
    const { from, to, move, slots } = this.#batch;
    // What clients change has to be kept up with, whatever the rate.
    const { dirtyKeysMax: notesMax } = this.#tenure.settings;
    const limits = since === null ? { maxRate: this.#maxRate, notesMax } : { maxRate: null, notesMax: null };
    const order: CopyRequest = { from, to, move, slots, since, ...limits };
    let timeoutMs = since === null ? this.#bulkMs : this.#tenure.settings.callTimeoutMs;
    for (let attempt = 1; ; attempt++) {
      const call = (limitMs: number): Promise<CopyResponse> => this.#tenure.shards.copy(order, limitMs);
      // A plan's rate is for all of its copies together.
      const leave = order.maxRate === null ? null : await this.#gate.enter(ALL_COPIES);
      const endMs = this.#in(timeoutMs);
      // Who has used up its time may only have much to copy, and goes on at the plan's rate: others take its place if a shard is away.
      const asker: Asker = { stalled: (stalled) => this.stalled(stalled && (this.#stalled || this.#nowMs < endMs)) };
      const copied = await this.#tenure.ask(asker, call, soonerOf(patience, endMs), timeoutMs).finally(() => leave?.());
      if (copied?.kind === 'copied') return copied;
      if (copied !== null && copied.answer.kind !== 'busy')
        return giveUp(`${shardName(to)} answered ${copied.answer.kind} to a page`);
      if (patience.enough() || (patience.untilMs !== null && this.#nowMs >= patience.untilMs)) return null;
      if (copied === null) {
        timeoutMs *= 2;
        await this.#isReady(from, soonerOf(patience, this.#in(this.#tenure.settings.callTimeoutMs)));
        const away = await this.#untilThere();
        if (away !== null) return away;
      } else await this.#tenure.sleep(this.#tenure.backOffMs(attempt));
    }
  }

  get #maxRate(): number | null {
    return this.#tenure.planOf(this.#batch.plan)?.maxRate ?? null;
  }

  /** The bulk is not in a hurry, and rests between its pages. */
  get #bulkMs(): number {
    const { callTimeoutMs, batchBytes } = this.#tenure.settings;
    const pacedMs = this.#maxRate === null ? 0 : (batchBytes * 1000) / this.#maxRate;
    return BULK * callTimeoutMs + pacedMs;
  }

  get #nowMs(): number {
    return this.#tenure.clock.monotonicMs();
  }

  #in(delayMs: number): number {
    return this.#nowMs + delayMs;
  }

  async #cutOver(plan: PlanState, round: number, since: ChangeCursor): Promise<Round | ToThaw> {
    const { from, to, move, slots } = this.#batch;
    const { max_pause_ms: maxPauseMs } = plan;
    const order: CutoverRequest = { from, to, move, round, slots, since, max_pause_ms: maxPauseMs };
    const call = (limitMs: number): Promise<CutoverResponse> => this.#tenure.shards.cutOver(order, limitMs);
    this.#frozeMs = this.#nowMs;
    // Without an answer it is asked again: only what is known to be frozen can be thawed, and to go on is the shorter way.
    const timeoutMs = Math.min(CUT_OVER_PAUSES * maxPauseMs, this.#tenure.settings.callTimeoutMs);
    const answer = await this.#tenure.ask(this, call, this.#untilWoundUp, timeoutMs);
    // What is cancelled before it is installed is rolled back, also from here.
    if (answer === null) return PLAN_ENDS;
    switch (answer.kind) {
      case 'installed':
        this.#servedAfter(answer.pause_ms ?? this.#pauseNowMs());
        return this.#publish(answer.frozen, answer.installed);
      case 'late':
        return { kind: 'to_thaw', receipt: answer.frozen, mark: answer.mark };
      case 'mismatch':
        return this.#mismatched(answer.frozen, answer.sums);
      case 'refused': {
        const step = answer.shard === from ? 'Freeze' : 'Install';
        return giveUp(`${shardName(answer.shard)} answered ${answer.answer.kind} to ${step}`);
      }
    }
  }

  #mismatched(frozen: FreezeReceipt, { digest }: SlotTotals): ToThaw | GiveUp {
    const { from, to } = this.#batch;
    if (++this.#copies >= this.#tenure.settings.copiesMax)
      return giveUp(`digests of ${shardName(from)} and ${shardName(to)} differ after every copy`);
    const digests = { source: frozen.digest, destination: digest };
    this.#event('error', 'digests differ after a copy; copying again', digests);
    return { kind: 'to_thaw', receipt: frozen, mark: null };
  }

  /** Only after the destination has barred the round may the source serve again: an Install may be on its way yet. */
  async #thaw(round: number, receipt: FreezeReceipt, mark: ChangeCursor | null): Promise<Round> {
    const { from, to } = this.#batch;
    const barred = await this.#gate.owed(to, this.#settle({ ...this.#command('bar'), round }, to, null));
    if (barred?.kind === 'installed') return this.#publish(receipt, barred);
    if (barred?.kind !== 'ok') return giveUp(`${shardName(to)} answered ${barred?.kind} to Bar`);
    const thawed = await this.#settle({ ...this.#command('thaw'), round }, from, null);
    if (thawed?.kind !== 'thawed') return giveUp(`${shardName(from)} answered ${thawed?.kind} to Thaw`);
    const pauseMs = this.#pauseNowMs();
    this.#servedAfter(pauseMs);
    this.#event('info', 'frozen slots are thawed and served again; another round will follow', {
      round,
      pause_ms: pauseMs,
    });
    return { kind: 'thawed', mark };
  }

  async #publish(frozen: FreezeReceipt, installed: Installed): Promise<Forward> {
    const receipt: BatchReceipt = {
      keys: frozen.keys,
      bytes: frozen.bytes,
      idempotencyRecords: frozen.idempotencyRecords,
      sourceDigest: frozen.digest,
      destinationDigest: installed.sums.digest,
      freezeIndex: frozen.index,
      installIndex: installed.index,
      revision: frozen.revision,
      freeze_clock_ms: frozen.clock_ms,
      pause_ms: this.#pauseMs(),
    };
    const result = await this.#tenure.propose({ kind: 'publish', move: this.#batch.move, receipt });
    return { kind: result.kind === 'published' ? 'published' : 'ended' };
  }

  #pauseNowMs(): number {
    return this.#frozeMs === null ? 0 : this.#nowMs - this.#frozeMs;
  }

  /** By whichever shard. */
  #servedAfter(pauseMs: number): void {
    this.#longestPauseMs = Math.max(this.#longestPauseMs, pauseMs);
    this.#frozeMs = null;
  }

  /** The longest of all rounds; null: not known, or nothing was frozen. */
  #pauseMs(): number | null {
    const longestMs = Math.max(this.#longestPauseMs, this.#pauseNowMs());
    return this.#inherited !== null || longestMs === 0 ? null : longestMs;
  }

  // -------------------------------------------------------------------------------------------------------------- undo

  /** The destination's word decides; only after its `aborted` may the source serve again. */
  async #undo(reason: string): Promise<'published' | 'ended'> {
    const { from, to, move } = this.#batch;
    const cancelled = await this.#tenure.propose({ kind: 'cancel_batch', move, reason: reason.slice(0, 1_000) });
    if (cancelled.kind !== 'ok') return 'ended';
    this.#event('warn', 'a batch is undone', { reason });
    // What nobody has frozen cannot be installed, whatever the destination will say. It may be away for long, and the source notes every change.
    if (this.#isServed) await this.#settle(this.#command('unfreeze'), from, ['ok', 'undone', 'ended']);
    const answer = await this.#settle(this.#command('abort_import'), to, ['aborted', 'installed']);
    if (answer?.kind === 'installed') return this.#publishAfterAll(answer);
    await this.#settle(this.#command('unfreeze'), from, ['ok', 'undone', 'ended']);
    await this.#tenure.propose({ kind: 'batch_aborted', move, pause_ms: this.#pauseMs() });
    return 'ended';
  }

  /** The source serves it, for sure: no round of it was ever frozen, or each was thawed again. */
  get #isServed(): boolean {
    return this.#inherited === null && this.#frozeMs === null;
  }

  /** It had installed, and cannot be aborted any more. The source is frozen then, and tells its receipt again. */
  async #publishAfterAll(installed: Installed): Promise<'published' | 'ended'> {
    const forward = await this.#publish(await this.#receiptOfFreeze(), installed);
    return forward.kind === 'published' ? 'published' : 'ended';
  }

  /** Of the round that is frozen: those before it are `round_over`. */
  async #receiptOfFreeze(): Promise<FreezeReceipt> {
    for (let round = 1; ; round++) {
      const command: SlotCommand = { ...this.#command('freeze'), round };
      const answer = await this.#settle(command, this.#batch.from, ['frozen', 'round_over']);
      if (answer?.kind === 'frozen') return answer.receipt;
    }
  }

  // ---------------------------------------------------------------------------------------------------------- clean up

  async #cleanUp(): Promise<void> {
    const { from, move } = this.#batch;
    const pauseMs = this.#pauseMs();
    await this.#settle(this.#command('delete'), from, ['ok', 'ended']);
    await this.#untilPurged();
    await this.#tenure.propose({ kind: 'batch_done', move, pause_ms: pauseMs });
  }

  /** The longer it takes, the less often it is asked: a purge is slow where clients keep the source busy, and a quorum confirms each answer. */
  async #untilPurged(): Promise<void> {
    const { from, slots } = this.#batch;
    const { shards, settings } = this.#tenure;
    const beganMs = this.#nowMs;
    while ((await this.#tenure.ask(this, (timeoutMs) => shards.purged(from, slots, timeoutMs))) !== true) {
      const waitMs = Math.max(settings.purgePollMinMs, (this.#nowMs - beganMs) * PURGE_POLL_SHARE);
      await this.#tenure.sleep(Math.min(waitMs, settings.purgePollMaxMs));
    }
  }

  // -------------------------------------------------------------------------------------------------------------- asks

  #command<K extends SlotCommand['kind']>(kind: K): { kind: K; move: number; slots: Batch['slots'] } {
    return { kind, move: this.#batch.move, slots: this.#batch.slots };
  }

  #ask(command: SlotCommand, shard: number, patience: Patience): Promise<SlotResponse | null> {
    return this.#tenure.ask(this, (timeoutMs) => this.#tenure.shards.slotCommand(shard, command, timeoutMs), patience);
  }

  /**
   * Asks until the answer is one of `wanted` (null: anything but `busy`); null when patience has run out. Others are
   * `busy`, which passes, or what the guards table does not allow for a batch in flight: said aloud, and asked again,
   * since going on without the right answer is what makes two owners.
   */
  async #settle(
    command: SlotCommand,
    shard: number,
    wanted: readonly SlotResponse['kind'][] | null,
    patience: Patience = FOREVER,
  ): Promise<SlotResponse | null> {
    for (let attempt = 1; ; attempt++) {
      const answer = await this.#ask(command, shard, patience);
      if (answer === null) return null;
      if (wanted === null ? answer.kind !== 'busy' : wanted.includes(answer.kind)) return answer;
      if (answer.kind !== 'busy') {
        this.#event('error', `${shardName(shard)} answered ${answer.kind} to ${command.kind}; asking again`, {});
      }
      this.stalled(true);
      await this.#tenure.sleep(this.#tenure.backOffMs(attempt));
    }
  }

  #event(level: 'info' | 'warn' | 'error', text: string, fields: Readonly<Record<string, unknown>>): void {
    const { plan, move, from, to, slots } = this.#batch;
    const where = { plan, move, from: shardName(from), to: shardName(to), slots: formatSlots(slots) };
    this.#tenure.event(level, text, { ...where, ...fields });
  }
}

const PLAN_ENDS = giveUp('the plan ends');

/** Within so many times the pause of the plan a cut-over has mostly come to an end, one way or the other. */
const CUT_OVER_PAUSES = 8;

/** In place of a source: no shard has this number. */
const ALL_COPIES = 0;

/** A copy of all records may take so many times as long as a call. */
const BULK = 5;

/** The end of a purge may be noticed later by this part of what it took. */
const PURGE_POLL_SHARE = 1 / 4;

const soonerOf = (patience: Patience, untilMs: number): Patience => ({
  untilMs: Math.min(patience.untilMs ?? Number.POSITIVE_INFINITY, untilMs),
  enough: patience.enough,
});
