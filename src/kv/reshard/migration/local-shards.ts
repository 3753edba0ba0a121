/** Access to the shards that this node leads, shared by the source, destination and query handlers. */
import { type Clock, type GroupId, type Replica, type ReplicaHost, readBarrier } from '../../../raft/index.ts';
import type { SlotCommand, SlotResponse } from '../../../shardctrl/index.ts';
import type { LeaderResponse } from '../../cluster/map/leader-call.ts';
import { kvMachineOf } from '../../cluster/replica/state-access.ts';
import { propose } from '../../cluster/rpc/waiting.ts';
import type { ProposalClock } from '../../cluster/time/proposal-clock.ts';
import {
  encodeCommand,
  type KvResult,
  type KvStateMachine,
  SLOT_RESULTS,
  setTimestamp,
} from '../../storage/store/index.ts';

const READ_BARRIER_TIMEOUT_MS = 2_000;

interface LocalShardsOptions {
  readonly clock: Clock;
  readonly host: Pick<ReplicaHost, 'get'>;
  readonly proposalClockOf: (shard: GroupId) => Pick<ProposalClock, 'next'>;
  /** Wakes requests that are waiting for a slot. */
  readonly onSlotsChanged: () => void;
}

export class LocalShards {
  readonly #options: LocalShardsOptions;

  constructor(options: LocalShardsOptions) {
    this.#options = options;
  }

  /** The local replica, if it leads the shard. */
  leader(shard: GroupId): Replica | null {
    const replica = this.#options.host.get(shard);
    return replica?.isReadyLeader === true ? replica : null;
  }

  leaderMachine(shard: GroupId): KvStateMachine | null {
    const replica = this.leader(shard);
    return replica === null ? null : kvMachineOf(replica);
  }

  /** The response that makes the caller retry, at the current leader if it is known. */
  redirect(shard: GroupId): LeaderResponse<never> {
    return { ok: false, leader: this.#options.host.get(shard)?.leaderNode ?? null };
  }

  /** Resolves to true once the replica has applied everything committed before the call. */
  readBarrier(replica: Replica): Promise<boolean> {
    return readBarrier(replica, this.#options.clock, READ_BARRIER_TIMEOUT_MS);
  }

  async slotCommand(shard: GroupId, command: SlotCommand): Promise<LeaderResponse<SlotResponse>> {
    const response = await this.propose(shard, encodeCommand(command, 0));
    this.#options.onSlotsChanged();
    return response;
  }

  /** Timestamps and proposes a migration command. These are idempotent, so an unknown outcome is simply retried. */
  async propose(shard: GroupId, command: Buffer): Promise<LeaderResponse<SlotResponse>> {
    const replica = this.leader(shard);
    if (replica === null) return this.redirect(shard);
    setTimestamp(command, this.#options.proposalClockOf(shard).next(kvMachineOf(replica).clockMs));
    const outcome = await propose(replica, command);
    if (outcome.kind !== 'applied') return this.redirect(shard);
    const result = outcome.result as KvResult;
    if (isSlotResponse(result)) return { ok: true, value: result };
    throw new Error(`unexpected result of a slot command on s${shard}: ${JSON.stringify(result)}`);
  }
}

const SLOT_RESPONSE_KINDS: ReadonlySet<string> = new Set(SLOT_RESULTS);

const isSlotResponse = (result: KvResult): result is SlotResponse => SLOT_RESPONSE_KINDS.has(result.kind);
