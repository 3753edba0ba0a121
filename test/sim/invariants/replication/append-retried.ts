/** Checks that a leader keeps sending Appends to a responsive follower that lags, since earlier ones may be lost. */
import { type Message, MessageType, type RaftCore, type Ready } from '../../../../src/raft/core/index.js';
import { TICKS_PER_HEARTBEAT } from '../../../../src/raft/runtime/context/environment.js';
import type { CoreListener } from '../core-listener.js';

const LIMIT_TICKS = 5 * TICKS_PER_HEARTBEAT;

interface Office {
  readonly term: number;
  /** The leader's tick count, read from its heartbeats, so that pauses do not count. */
  now: number;
  /** The tick at which each follower last got an Append or needed none. */
  readonly served: Map<number, number>;
  /** Overdue followers that have responded since the previous Ready. */
  readonly due: number[];
}

export class LaggardsAreAsked implements CoreListener {
  readonly #failed: (what: string) => void;
  readonly #offices = new WeakMap<RaftCore, Office>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  heard(core: RaftCore, { type, term, from }: Message): void {
    const office = type === MessageType.HeartbeatResponse ? this.#offices.get(core) : undefined;
    if (office?.term === term && isOverdue(office, from)) office.due.push(from);
  }

  said(core: RaftCore, { messages }: Ready): void {
    if (core.role !== 'leader') return;
    const office = this.#officeOf(core);
    for (const { type, term, to, logTerm } of messages) {
      if (term !== office.term) continue;
      if (type === MessageType.Heartbeat) office.now = logTerm;
      else if (type === MessageType.Append) office.served.set(to, office.now);
    }
    for (let id = office.due.pop(); id !== undefined; id = office.due.pop()) {
      if (isOverdue(office, id) && lags(core, id))
        this.#failed(`append retry: leader ${core.id} stopped sending to ${id}, which responds and lacks entries`);
      office.served.set(id, office.now);
    }
  }

  #officeOf(core: RaftCore): Office {
    const known = this.#offices.get(core);
    if (known?.term === core.term) return known;
    const office: Office = { term: core.term, now: 0, served: new Map(), due: [] };
    this.#offices.set(core, office);
    return office;
  }
}

const isOverdue = ({ now, served }: Office, id: number): boolean => now - (served.get(id) ?? now) > LIMIT_TICKS;

/** Excludes followers that need a snapshot. */
const lags = (core: RaftCore, id: number): boolean =>
  core
    .status()
    .progress.some(
      (one) => one.id === id && one.state === 'replicate' && one.match < core.lastIndex && one.next >= core.firstIndex,
    );
