/**
 * Runs background tasks, such as expiry, on each shard that this node leads. Tasks only find work and
 * propose it; the state machine validates each command when it is applied.
 */
import { type Clock, every, type GroupId, type Replica, type ReplicaHost, type Timer } from '../../../raft/index.ts';
import { CONTROLLER_GROUP } from '../../../shardctrl/index.ts';
import { encodeCommand, type KvCommand, type KvStateMachine } from '../../storage/store/index.ts';
import { kvMachineOf, readState } from '../replica/state-access.ts';
import { propose } from '../rpc/waiting.ts';
import type { ProposalClock } from '../time/proposal-clock.ts';

const TICK_MS = 100;

/** A shard that this node led when the task started. */
export interface LedShard {
  readonly id: GroupId;
  readonly replica: Replica;
  readonly machine: KvStateMachine;
  /** False if leadership was lost, a snapshot replaced `machine`, or the node is stopping. */
  isCurrent(): boolean;
  /** The timestamp that a command proposed now would carry. */
  nowMs(): number;
  /** Resolves to true if the command was applied. */
  propose(command: KvCommand): Promise<boolean>;
}

/** Different tasks run concurrently, but each has at most one run per shard at a time. */
export interface MaintenanceTask {
  /** The task is local work that every replica does for itself. It proposes nothing. */
  readonly runsOnFollowers?: true;
  /** Called for every led shard on every tick, so it must be cheap. */
  isDue(shard: LedShard): boolean;
  run(shard: LedShard): Promise<void>;
}

interface ShardMaintenanceOptions {
  readonly clock: Clock;
  readonly host: ReplicaHost;
  readonly proposalClockOf: (shard: GroupId) => Pick<ProposalClock, 'next'>;
  readonly tasks: readonly MaintenanceTask[];
  readonly failed: (error: unknown) => void;
}

export class ShardMaintenance {
  readonly #options: ShardMaintenanceOptions;
  readonly #tasks: readonly { readonly task: MaintenanceTask; readonly running: Set<GroupId> }[];
  #timer: Timer | null = null;
  #closed = false;

  constructor(options: ShardMaintenanceOptions) {
    this.#options = options;
    this.#tasks = options.tasks.map((task) => ({ task, running: new Set() }));
  }

  start(): void {
    this.#timer = every(this.#options.clock, TICK_MS, () => this.#tick());
    this.#tick();
  }

  #tick(): void {
    const { host } = this.#options;
    for (const group of host.groups()) {
      const replica = host.get(group);
      if (group !== CONTROLLER_GROUP && replica?.failure === null) this.#runDueTasks(this.#ledShard(group, replica));
    }
  }

  #runDueTasks(shard: LedShard): void {
    const { host, failed } = this.#options;
    for (const { task, running } of this.#tasks) {
      if (!task.runsOnFollowers && !shard.replica.isReadyLeader) continue;
      if (!task.isDue(shard) || running.has(shard.id)) continue;
      running.add(shard.id);
      readState(host, shard.replica, () => task.run(shard))
        .finally(() => running.delete(shard.id))
        .catch((error: unknown) => {
          if (!this.#closed) failed(error);
        });
    }
  }

  #ledShard(id: GroupId, replica: Replica): LedShard {
    const machine = kvMachineOf(replica);
    const nowMs = (): number => this.#options.proposalClockOf(id).next(kvMachineOf(replica).clockMs);
    return {
      id,
      replica,
      machine,
      nowMs,
      isCurrent: () => !this.#closed && replica.isReadyLeader && machine === replica.machine,
      propose: async (command) => (await propose(replica, encodeCommand(command, nowMs()))).kind === 'applied',
    };
  }

  close(): void {
    this.#closed = true;
    this.#timer?.cancel();
  }
}
