/** Turns repeated observations of a state into one log line per change. */
import type { Clock, EventSink } from '../../../raft/index.ts';

/** A problem is logged once it has lasted this long, which an ordinary election or a late heartbeat does not. */
const PROBLEM_MS = 2_000;

export interface Condition {
  readonly ok: boolean;
  /** A problem is logged as a warning, unless this is set. */
  readonly isError?: boolean;
  /** How long the problem must last to be logged, if longer than usual. */
  readonly graceMs?: number;
  /** Also identifies the condition. */
  readonly message: string;
  readonly fields: Readonly<Record<string, unknown>>;
}

export class ConditionLog<Subject> {
  readonly #clock: Clock;
  readonly #event: EventSink;
  readonly #seen = new Map<Subject, { message: string; sinceMs: number; logged: string | undefined }>();

  constructor(clock: Clock, event: EventSink) {
    this.#clock = clock;
    this.#event = event;
  }

  observe(subject: Subject, { ok, isError, graceMs = PROBLEM_MS, message, fields }: Condition): void {
    const nowMs = this.#clock.monotonicMs();
    let seen = this.#seen.get(subject);
    if (seen?.message !== message) {
      seen = { message, sinceMs: nowMs, logged: seen?.logged };
      this.#seen.set(subject, seen);
    }
    if (seen.logged === message || (!ok && nowMs - seen.sinceMs < graceMs)) return;
    seen.logged = message;
    this.#event(ok ? 'info' : isError ? 'error' : 'warn', message, fields);
  }

  /**
   * Like `observe`, but starts silently at the first good condition. A problem that this process has not seen begin was
   * logged by others, or is part of starting up.
   */
  observeChange(subject: Subject, condition: Condition): void {
    const { ok, message } = condition;
    if (this.#seen.has(subject)) this.observe(subject, condition);
    else if (ok) this.#seen.set(subject, { message, sinceMs: this.#clock.monotonicMs(), logged: message });
  }

  /** Forgets all other subjects. */
  retain(subjects: readonly Subject[]): void {
    const kept = new Set(subjects);
    for (const subject of this.#seen.keys()) if (!kept.has(subject)) this.#seen.delete(subject);
  }
}
