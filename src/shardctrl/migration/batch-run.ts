/**
 * Drives one batch of slots from its current phase to completion. The shards' side of each step is in the guards table
 * of docs/design/migration.md.
 *
 *   running     BeginExport → bulk copy → rounds of catch-up and cutover (Freeze, last changes, Install) → publish.
 *               In a split, the forks of the destination's replicas take the place of the bulk copy.
 *   cancelling  AbortImport → Unfreeze → batch_aborted, or publish if the destination has already installed.
 *   published   Release → wait for the purge → batch_done.
 *
 * Every step is idempotent. A running batch inherited from an earlier driver is cancelled, because its round is
 * unknown, unless the log shows that it was still being copied.
 */

import { FOREVER, type LeaderScope } from '../leader-scope.ts';
import { isResumable, receiptOf, type SlotBatch } from '../model/plan.ts';
import { groupOf, shardName } from '../model/shard-map.ts';
import type { ChildShard, FreezeReceipt, Installed, SlotCommand } from '../model/shard-port.ts';
import { type Abort, abort, BatchContext, PLAN_ENDING } from './batch-context.ts';
import { waitForCleanup } from './cleanup-wait.ts';
import type { CutoverLock } from './cutover-lock.ts';
import { type BatchOutcome, CutoverRounds } from './cutover-rounds.ts';
import { PauseTimer } from './pause-timer.ts';

/** The purge poll interval, as a fraction of the time already waited. */
const PURGE_POLL_FRACTION = 1 / 4;
/** Each poll waits a few seconds for the members' forks. */
const MAX_FORK_POLLS = 10;

export class BatchRun {
  readonly #scope: LeaderScope;
  readonly #lock: CutoverLock;
  readonly #batch: SlotBatch;
  readonly #context: BatchContext;
  readonly #pauses: PauseTimer;
  /** The reason to abort, if an earlier run may have frozen this batch. Otherwise null. */
  readonly #inherited: string | null;
  /** True once the source has ended the move without a freeze in force, so that no Install can succeed. */
  isUnfrozen = false;

  constructor(
    scope: LeaderScope,
    lock: CutoverLock,
    batch: SlotBatch,
    inherited: string | null,
    onStalled: () => void,
  ) {
    this.#scope = scope;
    this.#lock = lock;
    this.#batch = batch;
    this.#context = new BatchContext(scope, batch, onStalled);
    this.#pauses = new PauseTimer(scope);
    this.#inherited = inherited;
  }

  /** What the batch is waiting for, or null. A stalled batch does not count towards the concurrency limits. */
  get stall(): string | null {
    return this.#context.stall;
  }

  /** Resolves when the batch is no longer in flight or another driver has advanced it. */
  run(): Promise<void> {
    return this.#context.trace.endWith(this.#run());
  }

  async #run(): Promise<void> {
    const { phase } = this.#batch;
    if (phase === 'published') return this.#cleanUp();
    const outcome = await this.#migrateOrAbort(phase);
    if (outcome.kind === 'ended') return;
    if (outcome.kind === 'published') return this.#cleanUp();
    if ((await this.#context.trace.step('rollback', this.#rollBack(outcome.reason))) === 'published')
      await this.#cleanUp();
  }

  // Copy and cutover

  #migrateOrAbort(phase: SlotBatch['phase']): Promise<BatchOutcome> | BatchOutcome {
    if (phase !== 'running') return abort(this.#batch.reason ?? 'cancelled');
    if (this.#inherited !== null) return abort(this.#inherited);
    return this.#migrate();
  }

  async #migrate(): Promise<BatchOutcome> {
    const { from, to, split } = this.#batch;
    const child = split && { id: to, members: groupOf(this.#scope.controller.state().map()!, to)!.members };
    await waitForCleanup(this.#scope, this.#batch);
    const expected = ['ok', 'undone', 'ended', 'stale'] as const;
    const begun = await this.#context.sendUntil(
      { ...this.#context.command('begin_export'), ...(child && { child }) },
      from,
      expected,
      this.#context.untilPlanEnds,
    );
    if (begun === null) return PLAN_ENDING;
    if (begun.kind !== 'ok') return abort(`${shardName(from)} rejected BeginExport: ${begun.kind}`);
    const aborted = child && (await this.#context.trace.step('fork', this.#waitForChild(child)));
    return aborted ?? new CutoverRounds(this.#context, this.#lock, this.#pauses, this.#publish.bind(this)).run();
  }

  /** Returns null once the new shard has committed an entry. The source keeps serving meanwhile. */
  async #waitForChild(child: ChildShard): Promise<Abort | null> {
    const { from } = this.#batch;
    if (await this.#haveAllForksFailed(child))
      return abort(`no node could take a checkpoint of ${shardName(from)}; see their logs, or use the method "copy"`);
    return this.#context.waitForDestination();
  }

  /**
   * If some forks have failed and none has succeeded, the outcome depends on the members that are late, so they are asked
   * again. Otherwise the driver would wait out its whole timeout for a shard that can never get a leader.
   */
  async #haveAllForksFailed(child: ChildShard): Promise<boolean> {
    const scope = this.#scope;
    for (let attempt = 1; attempt <= MAX_FORK_POLLS && !scope.isPlanEnding(this.#batch.plan); attempt++) {
      const forks = await scope.shards.splitStep('fork', this.#batch.from, child);
      if (forks.includes(true) || !forks.includes(false)) return false;
      if (!forks.includes(null)) return true;
      await scope.sleep(scope.backoffMs(attempt));
    }
    return false;
  }

  async #publish(frozen: FreezeReceipt, installed: Installed): Promise<BatchOutcome> {
    const receipt = receiptOf(frozen, installed, this.#pauseMs);
    const result = await this.#context.trace.step(
      'publish',
      this.#scope.propose({ kind: 'publish', move: this.#batch.move, receipt }),
    );
    if (result.kind !== 'published') return { kind: 'ended' };
    const { from, to, split } = this.#batch;
    const fields = { event: 'shard_split', keys: frozen.keys, pause_ms: receipt.pauseMs };
    if (split) this.#context.trace.event('info', `${shardName(to)} was split off ${shardName(from)}`, fields);
    return { kind: 'published' };
  }

  /** The longest pause of any round, or null if it is unknown or nothing was frozen. */
  get #pauseMs(): number | null {
    return this.#inherited === null ? this.#pauses.longestMs : null;
  }

  // Rollback

  /**
   * Aborts the move, or publishes it if the destination has already installed. Frozen slots return to the source only
   * after the destination has responded `aborted`; until then, a delayed Install could create a second owner.
   */
  async #rollBack(reason: string): Promise<'published' | 'ended'> {
    const { from, to, move, split } = this.#batch;
    const cancelled = await this.#scope.propose({ kind: 'cancel_batch', move, reason: reason.slice(0, 1_000) });
    if (cancelled.kind !== 'ok') return 'ended';
    this.#context.trace.event('warn', 'rolling back a batch of slots', { reason });
    // Slots that are not frozen cannot be installed, so the source can stop tracking dirty keys without waiting for a
    // destination that may be unreachable.
    const isServing = this.#isSourceServing;
    const unfreeze = () => this.#context.sendUntil(this.#context.command('unfreeze'), from, ['ok', 'undone', 'ended']);
    if (isServing) await unfreeze();
    this.isUnfrozen = isServing;
    // The new shard of a split may never get a leader. It need not abort its import, because it is retired.
    if (!(isServing && split)) {
      // `replace_new_shard` ends the batch without the destination.
      const isEnded = (): boolean =>
        !this.#scope.controller
          .state()
          .batches()
          .some((batch) => batch.move === move);
      const limit = isServing ? { deadlineMs: null, cancelled: isEnded } : FOREVER;
      const abortImport = this.#context.command('abort_import');
      const response = await this.#context.sendUntil(abortImport, to, ['aborted', 'installed'], limit);
      if (response === null) return 'ended';
      if (response.kind === 'installed') return this.#rollForward(response);
      await unfreeze();
    }
    this.#pauses.end();
    await this.#scope.propose({ kind: 'batch_aborted', move, pauseMs: this.#pauseMs });
    return 'ended';
  }

  /** True if the source is known to be serving: every round that was frozen has been thawed. */
  get #isSourceServing(): boolean {
    return this.#inherited === null ? !this.#pauses.isRunning : isResumable(this.#batch);
  }

  /**
   * Publishes a batch that was installed while it was being cancelled. The source is still frozen, and returns its
   * receipt again on a repeated Freeze.
   */
  async #rollForward(installed: Installed): Promise<'published' | 'ended'> {
    const outcome = await this.#publish(await this.#fetchFreezeReceipt(), installed);
    return outcome.kind === 'published' ? 'published' : 'ended';
  }

  /** An earlier driver may have run the cutover, so the round is unknown. Earlier rounds respond `round_over`. */
  async #fetchFreezeReceipt(): Promise<FreezeReceipt> {
    for (let round = 1; ; round++) {
      const command: SlotCommand = { ...this.#context.command('freeze'), round };
      const response = await this.#context.sendUntil(command, this.#batch.from, ['frozen', 'round_over']);
      if (response?.kind === 'frozen') return response.receipt;
    }
  }

  // Cleanup

  async #cleanUp(): Promise<void> {
    const { from, move } = this.#batch;
    this.#pauses.end();
    const pauseMs = this.#pauseMs;
    await this.#context.sendUntil(this.#releaseCommand(), from, ['ok', 'ended']);
    await this.#context.trace.step('purge', this.#waitForPurge());
    await this.#scope.propose({ kind: 'batch_done', move, pauseMs });
  }

  /** Names the Install entry, so that the watchers of a key can follow it to the destination. */
  #releaseCommand(): SlotCommand {
    const { move, to } = this.#batch;
    const batches = this.#scope.controller.state().batches();
    const batch = batches.find((batch) => batch.move === move);
    // Until the publication, the source may hold the only complete copy.
    if (batch !== undefined && batch.phase !== 'published')
      throw new Error(`invariant: move ${move} is released in the phase ${batch.phase}`);
    const index = batch?.installIndex;
    return index === undefined
      ? this.#context.command('release')
      : { ...this.#context.command('release'), install: [to, index] };
  }

  /** Polls at growing intervals: a purge is slow when the source is busy, and each poll costs a quorum round trip. */
  async #waitForPurge(): Promise<void> {
    const { from, slots } = this.#batch;
    const { shards, settings } = this.#scope;
    const startedMs = this.#context.nowMs;
    while ((await this.#scope.retry(this.#context, (timeoutMs) => shards.purged(from, slots, timeoutMs))) !== true) {
      const waitMs = Math.max(settings.purgePollMinMs, (this.#context.nowMs - startedMs) * PURGE_POLL_FRACTION);
      await this.#scope.sleep(Math.min(waitMs, settings.purgePollMaxMs));
    }
  }
}
