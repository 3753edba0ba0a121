/**
 * A follower calls its state no fresher than the newest heartbeat that it has had, by when that was sent (F12). `fresh-states.ts` sees a
 * heartbeat that counts for more only where it was seconds under way, and something was committed meanwhile.
 */
import { type Message, MessageType } from '../../../../src/raft/core/index.js';
import { Replica } from '../../../../src/raft/runtime/replica.js';
import { before, withStandIns } from '../../common/spy.js';
import { CLOCK_RATE_OFF } from '../../runner/cluster-shape.js';
import type { CoreListener } from '../core-listener.js';
import { type ClusterState, type Invariant, nameOf } from '../invariant.js';

/** Nodes look at their clocks once a tick. */
const TOLERANCE_MS = 300;

export interface NoFresherThanHeardOptions {
  readonly nowMs: () => number;
  /** It runs, and its clocks have never stood still. */
  readonly keepsTime: (node: string) => boolean;
}

/** By its term and the tick of that term. Where groups have the same the later one counts, which excuses more. */
const nameOfBeat = ({ term, logTerm: tick }: Message): number => term * 2 ** 20 + tick;

export class NoFresherThanHeard implements Invariant, CoreListener {
  readonly name = 'a state is no fresher than what was heard';
  readonly #options: NoFresherThanHeardOptions;
  readonly #sentMs = new Map<number, number>();
  readonly #heardMs = new WeakMap<object, number>();

  constructor(options: NoFresherThanHeardOptions) {
    this.#options = options;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withStandIns(run, [
      before(Replica.prototype, 'step', function (_from, message) {
        self.arrives(this, message);
      }),
    ]);
  }

  said(_core: unknown, { messages }: { readonly messages: readonly Message[] }): void {
    for (const message of messages)
      if (message.type === MessageType.Heartbeat) this.#sentMs.set(nameOfBeat(message), this.#options.nowMs());
  }

  arrives(replica: Pick<Replica, 'role'>, message: Message): void {
    // What it learns as a leader, by the votes for it too, it still knows afterwards.
    if (replica.role === 'leader' || message.type === MessageType.VoteResponse)
      this.#heardMs.set(replica, this.#options.nowMs());
    else if (message.type === MessageType.Heartbeat)
      this.#heardMs.set(replica, Math.max(this.#heardMs.get(replica) ?? 0, this.#sentMs.get(nameOfBeat(message)) ?? 0));
  }

  check({ nowMs, replicas }: ClusterState): string | null {
    for (const { node, group, replica } of replicas) {
      const silentMs = nowMs - (this.#heardMs.get(replica) ?? nowMs);
      const leastMs = silentMs * (1 - CLOCK_RATE_OFF) - TOLERANCE_MS;
      if (leastMs <= 0 || replica.role === 'leader' || !this.#options.keepsTime(node)) continue;
      const ageMs = replica.stalenessMs();
      if (ageMs < leastMs)
        return `${node} calls its state of ${nameOf(group)} ${ageMs.toFixed(0)} ms old: its newest heartbeat was sent ${silentMs.toFixed(0)} ms ago`;
    }
    return null;
  }
}
