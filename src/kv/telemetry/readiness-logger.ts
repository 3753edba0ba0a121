/** Logs changes in the `readyz` checks, such as a new or missing leader. Ignores brief states like an election. */
import type { EventSink } from '../../raft/index.js';
import type { ReadinessView } from '../api/index.js';

type Check = ReadinessView['checks'][number];

/** Consecutive identical observations required before a change is logged. */
const STABLE_POLLS = 3;

export class ReadinessLogger {
  readonly #event: EventSink;
  readonly #seen = new Map<string, { detail: string; polls: number; logged: string }>();

  constructor(event: EventSink) {
    this.#event = event;
  }

  /** Call once a second. */
  observe({ checks }: ReadinessView): void {
    for (const check of checks) this.#observeCheck(check);
    const names = new Set(checks.map(({ name }) => name));
    for (const name of this.#seen.keys()) if (!names.has(name)) this.#seen.delete(name);
  }

  #observeCheck({ name, ok, detail: full }: Check): void {
    // Ignore the epoch, which changes with every step of a plan.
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
