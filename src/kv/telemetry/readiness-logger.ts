/**
 * Tells the node's log what `readyz` would say: who leads the groups that it hosts, what has no leader, and that it has found no
 * cluster. Each once, when it has changed and stayed so for a while: what an election takes is no news.
 */
import type { EventSink } from '../../raft/index.js';
import type { ReadinessView } from '../api/index.js';

type Check = ReadinessView['checks'][number];

/** As often as `look` has to find the same before it is told. */
const STABLE_POLLS = 3;

export class ReadinessLogger {
  readonly #event: EventSink;
  readonly #seen = new Map<string, { detail: string; polls: number; logged: string }>();

  constructor(event: EventSink) {
    this.#event = event;
  }

  /** To be called once a second. */
  observe({ checks }: ReadinessView): void {
    for (const check of checks) this.#observeCheck(check);
    const names = new Set(checks.map(({ name }) => name));
    for (const name of this.#seen.keys()) if (!names.has(name)) this.#seen.delete(name);
  }

  #observeCheck({ name, ok, detail: full }: Check): void {
    // Epochs come and go with every step of a plan.
    const detail = name === 'map' && ok ? 'known' : full;
    const seen = this.#seen.get(name) ?? { detail, polls: 0, logged: '' };
    seen.polls = seen.detail === detail ? seen.polls + 1 : 1;
    seen.detail = detail;
    this.#seen.set(name, seen);
    if (seen.polls < STABLE_POLLS || seen.logged === detail) return;
    seen.logged = detail;
    this.#event(ok ? 'info' : 'warn', `${name}: ${detail}`, {});
  }
}
