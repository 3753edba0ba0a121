/**
 * The source leader's side of a move: runs the copies and cutovers that the controller's driver requests.
 * See docs/design/migration.md.
 */

import type { Clock, NodeId, ReplicaHost } from '../../raft/index.js';
import {
  type CopyResponse,
  type CutoverRequest,
  type CutoverResponse,
  ShardUnavailable,
  SlotState,
} from '../../shardctrl/index.js';
import type { LeaderResponse } from '../cluster/leader-call.js';
import type { ShardMapCache } from '../cluster/shard-map-cache.js';
import type { LockQueues } from '../replica/lock-queue.js';
import type { ShardClient } from '../replica/shard-client.js';
import type { CopyRequest } from '../replica/shard-methods.js';
import { readState } from '../replica/state-access.js';
import { encodeCommand } from '../store/index.js';
import { type CopyResult, copySlots } from './copy-slots.js';
import type { LocalShards } from './local-shards.js';
import type { OrphanedMoves } from './orphaned-moves.js';
import type { OwnershipHints } from './ownership-hints.js';
import { PageSender } from './page-sender.js';
import { SingleFlight } from './single-flight.js';
import type { MigrationThrottle } from './throttle.js';

/** Upper bound on the duration of a healthy commit. */
const MAX_COMMIT_MS = 500;

interface MigrationSourceOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly host: ReplicaHost;
  readonly maps: Pick<ShardMapCache, 'epoch'>;
  readonly shards: LocalShards;
  readonly shardClient: ShardClient;
  readonly throttle: MigrationThrottle;
  readonly hints: Pick<OwnershipHints, 'broadcast'>;
  readonly lockQueues: LockQueues;
  readonly orphans: OrphanedMoves;
}

interface PendingInstall {
  readonly command: Buffer;
  /** The command is not sent after this monotonic time. */
  readonly deadlineMs: number;
}

type InstallSent = Extract<CopyResult, { kind: 'install_sent' }>;

export class MigrationSource {
  readonly #options: MigrationSourceOptions;
  readonly #cutovers = new SingleFlight<CutoverResponse>();

  constructor(options: MigrationSourceOptions) {
    this.#options = options;
  }

  /** Copies all records of the slots or, given a cursor, the changes since a previous copy. */
  async copy(request: CopyRequest): Promise<LeaderResponse<CopyResponse>> {
    this.#options.orphans.watchCopy(request);
    const response = await this.#copy(request, null);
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

  async #copy(
    request: CopyRequest,
    install: PendingInstall | null,
  ): Promise<LeaderResponse<CopyResponse | InstallSent>> {
    const { self, clock, host, shards, shardClient, throttle } = this.#options;
    const { from, to: destination, move, slots, since: cursor, maxRate } = request;
    const source = shards.leader(from);
    if (source === null) return shards.redirect(from);
    const deadlineMs = clock.monotonicMs() + request.timeout_ms;
    // Change sequence numbers are local to a leader and term. Any other cursor restarts from the first dirty key.
    const issuer = `${self}/${source.term}`;
    const isOwnCursor = cursor?.by === issuer;
    const isBulk = cursor === null;
    const sequence = isOwnCursor ? cursor.note : 0;
    // Without the barrier, a deposed leader could copy stale state.
    if (!isOwnCursor && !(await shards.readBarrier(source))) return shards.redirect(from);
    const sender = new PageSender({ clock, shardClient, throttle, source, destination, maxRate, deadlineMs });
    try {
      const result = await readState(host, source, (machine) =>
        copySlots({
          move,
          slots,
          machine,
          since: isBulk ? null : sequence,
          maxDirtyKeys: request.notesMax,
          settled: () => source.settled(),
          // Changes are not throttled, or the copy might never catch up with clients.
          send: (page) => (isBulk ? sender.sendThrottled(page) : sender.send([page])),
          maxInflight: () => (isBulk ? sender.maxInflight : 1),
          awaitLowLoad: () => sender.awaitLowLoad(),
          install: install && {
            isLate: () => clock.monotonicMs() > install.deadlineMs,
            send: (page) => sender.send(page === null ? [install.command] : [page, install.command]),
          },
        }),
      );
      // An install is final, even if this replica has lost leadership since.
      if (result?.kind === 'install_sent' && result.answer.kind === 'installed') return { ok: true, value: result };
      if (result === null || !source.isReadyLeader) return shards.redirect(from);
      if (result.kind !== 'copied') return { ok: true, value: result };
      const { upTo, ...totals } = result;
      return { ok: true, value: { ...totals, mark: { by: issuer, note: upTo } } };
    } catch (error) {
      if (error instanceof ShardUnavailable) return shards.redirect(from);
      throw error;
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
    const { from, to, move, round, slots, since, max_pause_ms: maxPauseMs } = request;
    const respond = (value: CutoverResponse) => ({ ok: true, value }) as const;
    // If a previous leader froze the slots, the length of the pause is unknown.
    const startsPause = shards.leaderMachine(from)?.stateOf(slots[0]![0]) === SlotState.Exporting;
    // Read before the freeze, so that no map up to this epoch can reflect the cutover.
    const { epoch } = maps;
    const startedMs = clock.monotonicMs();
    const elapsedMs = (): number => clock.monotonicMs() - startedMs;

    const freeze = await shards.slotCommand(from, { kind: 'freeze', move, round, slots });
    if (!freeze.ok) return freeze;
    if (freeze.value.kind !== 'frozen') return respond({ kind: 'refused', shard: from, answer: freeze.value });
    const frozen = freeze.value.receipt;
    const machine = shards.leaderMachine(from);
    if (machine === null) return shards.redirect(from);

    // Estimate the next commit from this one, capped in case an outage delayed it.
    const commitMs = Math.min(elapsedMs(), maxPauseMs, MAX_COMMIT_MS);
    const budgetMs = Math.max(maxPauseMs - elapsedMs(), commitMs);
    const { digest, revision, clock_ms } = frozen;
    const install = { kind: 'install', move, round, slots, digest, revision, clock_ms } as const;
    const handoff = { freeze: [from, frozen.index], inherited: [...machine.handoffs] } as const;
    const command = encodeCommand(machine.level === 0 ? install : { ...install, handoff }, 0);
    const copy = await this.#copy(
      // Backing out takes two commits, so it is worth waiting that much longer for the install.
      { from, to, move, slots, since, maxRate: null, notesMax: null, timeout_ms: budgetMs + 2 * commitMs },
      { command, deadlineMs: clock.monotonicMs() + budgetMs },
    );
    // The install may still commit. The driver finds out when it fences the round.
    if (!copy.ok) return shards.leader(from) === null ? copy : respond({ kind: 'late', frozen, mark: since });
    if (copy.value.kind === 'copied') return respond({ kind: 'late', frozen, mark: copy.value.mark });

    const outcome = copy.value.answer;
    if (outcome.kind === 'mismatch') return respond({ kind: 'mismatch', frozen, sums: outcome.sums });
    if (outcome.kind !== 'installed') return respond({ kind: 'refused', shard: to, answer: outcome });
    hints.broadcast({ slots, shard: to, epoch });
    return respond({ kind: 'installed', frozen, installed: outcome, pause_ms: startsPause ? elapsedMs() : null });
  }
}
