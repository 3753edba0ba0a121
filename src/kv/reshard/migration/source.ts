/**
 * The source leader's side of a move: runs the copies and cutovers that the controller's driver requests.
 * See docs/design/migration.md.
 */

import type { Work } from '../../../raft/index.ts';
import {
  type CopyResponse,
  type CutoverRequest,
  type CutoverResponse,
  ShardUnavailable,
  type SlotResponse,
  SlotState,
} from '../../../shardctrl/index.ts';
import type { Components } from '../../cluster/components.ts';
import type { LeaderResponse } from '../../cluster/map/leader-call.ts';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';
import type { CopyRequest } from '../../cluster/replica/shard-methods.ts';
import { readState } from '../../cluster/replica/state-access.ts';
import { encodeCommand } from '../../storage/store/index.ts';
import { type Copied, type CopyJob, copyAndInstall, copyChanges, copyRecords } from './copy-slots.ts';
import type { LocalShards } from './local-shards.ts';
import type { OrphanedMoves } from './orphaned-moves.ts';
import type { OwnershipHints } from './ownership-hints.ts';
import { PageSender } from './page-sender.ts';
import { PageStream } from './page-stream.ts';
import { SingleFlight } from './single-flight.ts';

/** Upper bound on the duration of a healthy commit. */
const MAX_COMMIT_MS = 500;
/** How long one call sends pages. */
const SLICE_MS = 1_000;
/** Other requests wait while a page is applied. Several of these fit into the window of a page stream. */
const MAX_PAGE: Work = { rows: 256, bytes: 128 * 1024 };

interface MigrationSourceOptions
  extends Components<'self' | 'clock' | 'host' | 'shardClient' | 'throttle' | 'lockQueues' | 'heldWrites'> {
  readonly maps: Pick<ShardMapCache, 'epoch'>;
  readonly shards: LocalShards;
  readonly hints: Pick<OwnershipHints, 'broadcast'>;
  readonly orphans: OrphanedMoves;
}

type InstallSent = { readonly kind: 'install_sent'; readonly response: SlotResponse };
/** `since` is a sequence number of the job's state machine. */
type CopyWork = (job: CopyJob, since: number) => Promise<Copied | SlotResponse>;

const smallerOf = (a: Work, b: Work): Work => ({ rows: Math.min(a.rows, b.rows), bytes: Math.min(a.bytes, b.bytes) });

export class MigrationSource {
  readonly #options: MigrationSourceOptions;
  readonly #cutovers = new SingleFlight<CutoverResponse>();

  constructor(options: MigrationSourceOptions) {
    this.#options = options;
  }

  /** Copies the next records of the slots or, given `since`, the next changes. */
  async copy(request: CopyRequest): Promise<LeaderResponse<CopyResponse>> {
    const { since, cursor } = request;
    this.#options.orphans.watchCopy(request);
    this.#delayWrites(request, request.writeDelayMs);
    const response = await this.#copy(request, Math.min(SLICE_MS, request.timeoutMs / 2), (job, sequence) =>
      since === null ? copyRecords(job, cursor) : copyChanges(job, sequence),
    );
    if (!response.ok) return response;
    if (response.value.kind === 'install_sent') throw new Error('invariant: a plain copy sent an install');
    return { ok: true, value: response.value };
  }

  /** Freezes the slots, sends the last changes and installs them at the destination. Retries share one attempt. */
  cutOver(request: CutoverRequest): Promise<LeaderResponse<CutoverResponse>> {
    return this.#cutovers.run(request.from, `${request.move}/${request.round}`, () =>
      this.#options.orphans.watchCutover(request, () => this.#cutOverWithoutLocks(request)),
    );
  }

  #delayWrites({ from, move, slots }: CopyRequest | CutoverRequest, delayMs: number): void {
    this.#options.heldWrites.setBrake(move, from, slots, delayMs);
  }

  /** Runs `work`, which reads no further page after `sliceMs`. */
  async #copy(
    request: Omit<CopyRequest, 'cursor' | 'writeDelayMs'>,
    sliceMs: number,
    work: CopyWork,
  ): Promise<LeaderResponse<CopyResponse | InstallSent>> {
    const { self, clock, host, shards, shardClient, throttle } = this.#options;
    const { from, to: destination, move, slots, since, throttled, maxRate, minRowsPerS = 0 } = request;
    const source = shards.leader(from);
    if (source === null) return shards.redirect(from);
    const startedMs = clock.monotonicMs();
    const throttledJob = throttle.start('copy', { group: from, maxBytesPerS: maxRate, minRowsPerS });
    // Each replica numbers its dirty keys in memory, so a cursor means nothing on another replica or after a restart.
    // With a cursor from another leader or term, all dirty keys are sent again, which is harmless.
    const issuer = `${self}/${source.term}`;
    const isOwnCursor = since?.issuer === issuer;
    // A deposed leader may not know that it is, and would copy records that lack the latest writes. A cursor of our own
    // shows that this term has already passed the barrier during the move.
    if (!isOwnCursor && !(await shards.readBarrier(source))) return shards.redirect(from);
    const sender = new PageSender({
      clock,
      shardClient,
      source,
      destination,
      deadlineMs: startedMs + request.timeoutMs,
    });
    const pacing = {
      pageSize: () => smallerOf(throttledJob.step, MAX_PAGE),
      pace: async (page: Work) => (throttled ? sender.pace(throttledJob, page) : throttle.charge('copy', page)),
      shouldStop: () => clock.monotonicMs() > startedMs + sliceMs,
    };
    try {
      const value = await readState(host, source, async (machine): Promise<CopyResponse | InstallSent> => {
        // The bulk copy scans the engine, which lags behind the applied state. A write from before `begin_export` is
        // not a dirty key, so it would be missed if it had not reached the engine yet.
        if (since === null) await source.settled();
        const stream = new PageStream({
          clock,
          move,
          slots,
          send: (commands) => sender.send(commands).finally(throttledJob.hold()),
        });
        const result = await work({ slots, machine, stream, ...pacing }, isOwnCursor ? since.sequence : 0);
        if ('kind' in result) return { kind: 'install_sent', response: result };
        if (stream.rejection !== null) return { kind: 'rejected', reason: stream.rejection };
        const { upTo, ...scan } = result;
        const backlog = { left: machine.changesAfter(slots, upTo), leftBytes: machine.changedBytesAfter(slots, upTo) };
        return { kind: 'copied', ...stream.sent, ...scan, changeCursor: { issuer, sequence: upTo }, ...backlog };
      });
      // An install is final, even if this replica has lost leadership since.
      const isInstalled = value?.kind === 'install_sent' && value.response.kind === 'installed';
      return value !== null && (isInstalled || source.isReadyLeader) ? { ok: true, value } : shards.redirect(from);
    } catch (error) {
      if (error instanceof ShardUnavailable) return shards.redirect(from);
      throw error;
    } finally {
      throttledJob.cancel();
    }
  }

  /** Locked slots do not freeze, so transactions on a hot key would otherwise postpone the move forever. */
  async #cutOverWithoutLocks(request: CutoverRequest): Promise<LeaderResponse<CutoverResponse>> {
    const { shards, lockQueues } = this.#options;
    const source = shards.leader(request.from);
    if (source === null) return shards.redirect(request.from);
    return lockQueues.of(source).withoutLocks(request.slots, () => this.#cutOver(request));
  }

  async #cutOver(request: CutoverRequest): Promise<LeaderResponse<CutoverResponse>> {
    const { clock, maps, shards, hints } = this.#options;
    const { from, to, move, round, slots, since, maxPauseMs } = request;
    const respond = (value: CutoverResponse) => ({ ok: true, value }) as const;
    // If a previous leader froze the slots, the length of the pause is unknown.
    const startsPause = shards.leaderMachine(from)?.stateOf(slots[0]![0]) === SlotState.Exporting;
    // A node ignores an ownership hint if its map is newer than the hint's epoch, since that map may show a later move.
    // The epoch is read before the freeze, when no map can show this cutover yet.
    const { epoch } = maps;
    const startedMs = clock.monotonicMs();
    const elapsedMs = (): number => clock.monotonicMs() - startedMs;

    const freeze = await shards.slotCommand(from, { kind: 'freeze', move, round, slots });
    this.#delayWrites(request, 0);
    if (!freeze.ok) return freeze;
    if (freeze.value.kind !== 'frozen') return respond({ kind: 'rejected', shard: from, reason: freeze.value });
    const frozen = freeze.value.receipt;
    const machine = shards.leaderMachine(from);
    if (machine === null) return shards.redirect(from);

    // What is left of the pause budget goes to the last changes and the Install. Even if the Freeze has used it all,
    // they get the time of one more commit, since backing out would take longer. That time is estimated from the
    // Freeze, and capped in case an outage delayed it.
    const commitMs = Math.min(elapsedMs(), maxPauseMs, MAX_COMMIT_MS);
    const budgetMs = Math.max(maxPauseMs - elapsedMs(), commitMs);
    const { digest, revision, clockMs } = frozen;
    const install = { kind: 'install', move, round, slots, digest, revision, clockMs } as const;
    const handoff = { freeze: [from, frozen.index], inherited: [...machine.handoffs] } as const;
    const { readOnly } = machine;
    const command = encodeCommand({ ...install, handoff, ...(readOnly.epoch > 0 && { readOnly }) }, 0);
    const copy = await this.#copy(
      // Backing out takes two commits, so it is worth waiting that much longer for the install.
      { from, to, move, slots, since, maxRate: null, throttled: false, timeoutMs: budgetMs + 2 * commitMs },
      budgetMs,
      (job, sequence) => copyAndInstall(job, sequence, command),
    );
    // The install may still commit. The driver finds out when it fences the round.
    if (!copy.ok) return shards.leader(from) === null ? copy : respond({ kind: 'late', frozen, changeCursor: since });
    if (copy.value.kind === 'copied') return respond({ kind: 'late', frozen, changeCursor: copy.value.changeCursor });

    const outcome = copy.value.kind === 'rejected' ? copy.value.reason : copy.value.response;
    if (outcome.kind === 'mismatch') return respond({ kind: 'mismatch', frozen, totals: outcome.totals });
    if (outcome.kind !== 'installed') return respond({ kind: 'rejected', shard: to, reason: outcome });
    hints.broadcast({ slots, shard: to, epoch });
    return respond({ kind: 'installed', frozen, installed: outcome, pauseMs: startsPause ? elapsedMs() : null });
  }
}
