/** A follower who answers heartbeats and lacks entries is sent an Append again and again: all that is in flight may have been lost (F42). */
import { type Message, MessageType, type RaftCore, type Ready } from '../../../../src/raft/core/index.js';
import { TICKS_PER_HEARTBEAT } from '../../../../src/raft/runtime/context/environment.js';
import type { CoreListener } from '../core-listener.js';

const LIMIT_TICKS = 5 * TICKS_PER_HEARTBEAT;

interface Office {
  readonly term: number;
  /** The leader's own ticks, as its heartbeats tell them: a process that is paused owes nothing. */
  now: number;
  /** When each follower was last sent an Append, or needed none. */
  readonly served: Map<number, number>;
  /** Who has answered since the Ready before, and has not been served for long. */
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
        this.#failed(
          `laggards are asked: leader ${core.id} has long sent nothing to ${id}, who answers and lacks entries`,
        );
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

/** Those who need a snapshot are sent that. */
const lags = (core: RaftCore, id: number): boolean =>
  core
    .status()
    .progress.some(
      (one) => one.id === id && one.state === 'replicate' && one.match < core.lastIndex && one.next >= core.firstIndex,
    );
