/**
 * Checks that a follower reports at least the age of its newest heartbeat as staleness, measured from when it was sent.
 * staleness-bound.ts catches this only if a heartbeat is delayed for seconds while entries commit.
 */

import { type Heartbeat, type Message, MessageType } from '../../../../src/raft/core/index.ts';
import { Replica } from '../../../../src/raft/runtime/replica.ts';
import { MAX_CLOCK_DRIFT } from '../../common/constants.ts';
import { beforeCall, withSpies } from '../../common/spy.ts';
import type { CoreListener } from '../core-listener.ts';
import { type ClusterState, groupName, type Invariant } from '../invariant.ts';

/** Nodes sample their clocks once a tick. */
const TOLERANCE_MS = 300;

export interface HeartbeatStalenessOptions {
  readonly nowMs: () => number;
  /** True if the node is not paused and was never suspended. */
  readonly keepsTime: (node: string) => boolean;
}

/** Identifies a heartbeat by term and tick. If groups collide, the later time wins, which is the lenient choice. */
const heartbeatKey = ({ term, sentTick }: Heartbeat): number => term * 2 ** 20 + sentTick;

export class HeartbeatStaleness implements Invariant, CoreListener {
  readonly name = 'heartbeat staleness';
  readonly #options: HeartbeatStalenessOptions;
  readonly #sentMs = new Map<number, number>();
  readonly #contactMs = new WeakMap<object, number>();

  constructor(options: HeartbeatStalenessOptions) {
    this.#options = options;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withSpies(run, [
      beforeCall(Replica.prototype, 'step', function (_from, message) {
        self.arrives(this, message);
      }),
    ]);
  }

  onReady(_core: unknown, { messages }: { readonly messages: readonly Message[] }): void {
    for (const message of messages)
      if (message.type === MessageType.Heartbeat) this.#sentMs.set(heartbeatKey(message), this.#options.nowMs());
  }

  arrives(replica: Pick<Replica, 'role'>, message: Message): void {
    // Freshness gained as a leader, or from votes, remains valid after stepping down.
    if (replica.role === 'leader' || message.type === MessageType.VoteResponse)
      this.#contactMs.set(replica, this.#options.nowMs());
    else if (message.type === MessageType.Heartbeat)
      this.#contactMs.set(
        replica,
        Math.max(this.#contactMs.get(replica) ?? 0, this.#sentMs.get(heartbeatKey(message)) ?? 0),
      );
  }

  check({ nowMs, replicas }: ClusterState): string | null {
    for (const { node, group, replica } of replicas) {
      const silentMs = nowMs - (this.#contactMs.get(replica) ?? nowMs);
      const leastMs = silentMs * (1 - MAX_CLOCK_DRIFT) - TOLERANCE_MS;
      if (leastMs <= 0 || replica.role === 'leader' || !this.#options.keepsTime(node)) continue;
      const ageMs = replica.stalenessMs();
      if (ageMs < leastMs)
        return (
          `${node} reports ${groupName(group)} as ${ageMs.toFixed(0)} ms stale; ` +
          `its last heartbeat is ${silentMs.toFixed(0)} ms old`
        );
    }
    return null;
  }
}
