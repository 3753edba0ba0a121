/** The source leader's side of a split: commits it, redirects clients and waits for the new shard. */
import type { Clock } from '../../../raft/index.js';
import {
  type FreezeReceipt,
  ShardUnavailable,
  type SlotResponse,
  SlotState,
  type SplitRequest,
  type SplitResponse,
} from '../../../shardctrl/index.js';
import type { DiskSpaceGuard } from '../../cluster/map/disk-space-guard.js';
import type { LeaderResponse } from '../../cluster/map/leader-call.js';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.js';
import type { LockQueues } from '../../cluster/replica/lock-queue.js';
import type { ShardClient } from '../../cluster/replica/shard-client.js';
import type { MaintenanceTask } from '../../cluster/replica/shard-maintenance.js';
import { kvMachineOf } from '../../cluster/replica/state-access.js';
import { delay } from '../../cluster/rpc/waiting.js';
import { encodeCommand, type KvStateMachine } from '../../storage/store/index.js';
import type { LocalShards } from './local-shards.js';
import type { OwnershipHints } from './ownership-hints.js';
import { SingleFlight } from './single-flight.js';
import type { SplitMembers } from './split-members.js';

const CONFIRM_TIMEOUT_MS = 10_000;
const HINT_INTERVAL_MS = 250;

interface SplitSourceOptions {
  readonly clock: Clock;
  readonly maps: Pick<ShardMapCache, 'epoch'>;
  readonly shards: LocalShards;
  readonly shardClient: ShardClient;
  readonly members: SplitMembers;
  readonly hints: Pick<OwnershipHints, 'broadcast'>;
  readonly lockQueues: LockQueues;
  readonly diskGuard: Pick<DiskSpaceGuard, 'acceptsWrites'>;
}

type Response = LeaderResponse<SplitResponse>;

const rejection = (shard: number, response: SlotResponse): Response => ({
  ok: true,
  value: { kind: 'rejected', shard, reason: response },
});

export class SplitSource {
  /** Repeats the hints, which can be lost, because no map shows the new owner while the controller is unavailable. */
  readonly hintTask: MaintenanceTask = {
    isDue: ({ machine }) => machine.countIn(SlotState.Frozen) > 0,
    run: ({ machine }) => {
      this.#announce(machine);
      return delay(this.#options.clock, HINT_INTERVAL_MS);
    },
  };
  readonly #options: SplitSourceOptions;
  readonly #splits = new SingleFlight<SplitResponse>(({ kind }) => kind === 'installed');

  constructor(options: SplitSourceOptions) {
    this.#options = options;
  }

  /** Implements `ShardPort.split`. Retries share one attempt. */
  split(request: SplitRequest): Promise<Response> {
    return this.#splits.run(request.to, `${request.move}`, () => this.#split(request));
  }

  async #split(request: SplitRequest): Promise<Response> {
    const { clock, shards, members, lockQueues, diskGuard } = this.#options;
    const { from, move, slots } = request;
    const source = shards.leader(from);
    if (source === null) return shards.redirect(from);
    const isUndecided = (): boolean => kvMachineOf(source).highestMoveOf(slots[0]![0]) < move;
    // A split cannot be undone, so it begins only if the new shard is likely to start at once.
    if (isUndecided() && !(diskGuard.acceptsWrites(from) && (await members.run('prepare', request)))) {
      return rejection(from, { kind: 'busy' });
    }
    if (shards.leader(from) !== source) return shards.redirect(from);
    const { pausedAtMs, result } = await lockQueues.of(source).withoutLocks(slots, async () => ({
      pausedAtMs: isUndecided() ? clock.monotonicMs() : null,
      result: await shards.slotCommand(from, { kind: 'split', ...request }),
    }));
    if (!result.ok) return result;
    if (result.value.kind !== 'frozen') return rejection(from, result.value);
    this.#announce(kvMachineOf(source));
    return this.#confirm(request, result.value.receipt, pausedAtMs);
  }

  /** @param pausedAtMs null if an earlier attempt committed the split */
  async #confirm(request: SplitRequest, frozen: FreezeReceipt, pausedAtMs: number | null): Promise<Response> {
    const { clock, shards, shardClient, members } = this.#options;
    const { from, to, move, slots } = request;
    try {
      // Returns the new shard's receipt. Like any entry, it commits only if a majority has the shard on disk.
      const probe = encodeCommand({ kind: 'fence', move, round: 0, slots }, 0);
      const installed = await shardClient.page(to, [probe], CONFIRM_TIMEOUT_MS);
      if (installed.kind !== 'installed') return rejection(to, installed);
      const pauseMs = pausedAtMs === null ? null : clock.monotonicMs() - pausedAtMs;
      // A member that has no checkpoint by the time it applies `release` needs a snapshot.
      await members.run('start', request);
      return { ok: true, value: { kind: 'installed', frozen, installed, pauseMs } };
    } catch (error) {
      if (error instanceof ShardUnavailable) return shards.redirect(from);
      throw error;
    }
  }

  /** While a split is pending, its slots cannot have moved further, so the hint is valid at the current epoch. */
  #announce(machine: KvStateMachine): void {
    const { hints, maps } = this.#options;
    for (const { slots, to } of machine.pendingSplits()) hints.broadcast({ slots, shard: to, epoch: maps.epoch });
  }
}
