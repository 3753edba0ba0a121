/** Checks that a leader keeps sending Appends to a responsive follower that lags, since earlier ones may be lost. */
import { type Message, MessageType, type RaftCore, type Ready } from '../../../../src/raft/core/index.ts';
import { TICKS_PER_HEARTBEAT } from '../../../../src/raft/runtime/context/environment.ts';
import type { CoreListener } from '../core-listener.ts';

const LIMIT_TICKS = 5 * TICKS_PER_HEARTBEAT;

interface Leadership {
  readonly term: number;
  /** The leader's tick count, read from its heartbeats, so that pauses do not count. */
  now: number;
  /** The tick at which each follower last got an Append or needed none. */
  readonly lastAppend: Map<number, number>;
  /** Overdue followers that have responded since the previous Ready. */
  readonly overdue: number[];
}

export class AppendRetried implements CoreListener {
  readonly #failed: (what: string) => void;
  readonly #leaderships = new WeakMap<RaftCore, Leadership>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  onMessage(core: RaftCore, { type, term, from }: Message): void {
    const leadership = type === MessageType.HeartbeatResponse ? this.#leaderships.get(core) : undefined;
    if (leadership?.term === term && isOverdue(leadership, from)) leadership.overdue.push(from);
  }

  onReady(core: RaftCore, { messages }: Ready): void {
    if (core.role !== 'leader') return;
    const leadership = this.#leadershipOf(core);
    for (const message of messages) {
      const { type, term, to } = message;
      if (term !== leadership.term) continue;
      if (type === MessageType.Heartbeat) leadership.now = message.sentTick;
      else if (type === MessageType.Append) leadership.lastAppend.set(to, leadership.now);
    }
    for (let id = leadership.overdue.pop(); id !== undefined; id = leadership.overdue.pop()) {
      if (isOverdue(leadership, id) && lags(core, id))
        this.#failed(`append retry: leader ${core.id} stopped sending to ${id}, which responds and lacks entries`);
      leadership.lastAppend.set(id, leadership.now);
    }
  }

  #leadershipOf(core: RaftCore): Leadership {
    const known = this.#leaderships.get(core);
    if (known?.term === core.term) return known;
    const leadership: Leadership = { term: core.term, now: 0, lastAppend: new Map(), overdue: [] };
    this.#leaderships.set(core, leadership);
    return leadership;
  }
}

const isOverdue = ({ now, lastAppend }: Leadership, id: number): boolean =>
  now - (lastAppend.get(id) ?? now) > LIMIT_TICKS;

/** Excludes followers that need a snapshot. */
const lags = (core: RaftCore, id: number): boolean =>
  core
    .status()
    .progress.some(
      (one) =>
        one.id === id && one.state === 'replicate' && one.match < core.lastIndex && one.next >= core.firstRetainedIndex,
    );
