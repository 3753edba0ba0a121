/**
 * Event log of a run. Timestamps are milliseconds since its start. Property names, in snake_case, are the format of
 * `events.json`.
 */
import { setMaxListeners } from 'node:events';

export interface FaultSpan {
  readonly nemesis: string;
  /** For example `kill -9 n1, n3`. */
  readonly what: string;
  readonly track: 'faults' | 'reshards' | 'members';
  readonly beganMs: number;
  /** When healing began; null while active. */
  healedMs: number | null;
  /** Result of a reshard or membership operation, or `CUT_SHORT`. */
  ended: string;
}

/** Marks a fault that was healed early because the run ended. */
export const CUT_SHORT = 'cut short';

/** A fault that is announced later than this is printed with the time of its start. */
const LATE_MS = 1_000;

/** Holds until the group's next change. */
export interface LeaderChange {
  readonly atMs: number;
  /** A shard, or `controller`. */
  readonly group: string;
  readonly leader: string | null;
  readonly term: number | null;
}

export interface EpochChange {
  readonly atMs: number;
  readonly epoch: number;
  readonly shards: readonly string[];
}

export interface Note {
  readonly atMs: number;
  readonly text: string;
}

/** Returns `kill` for `kill:one`. */
export const familyOf = (nemesis: string): string => nemesis.split(':')[0]!;

/** True if `name` is that of the nemesis or of its family. */
export const matchesName = (nemesis: string, name: string): boolean => nemesis === name || familyOf(nemesis) === name;

export class Journal {
  readonly faults: FaultSpan[] = [];
  readonly leaders: LeaderChange[] = [];
  readonly epochs: EpochChange[] = [];
  readonly notes: Note[] = [];
  /** Unexpected node exits and harness failures. */
  readonly crashes: Note[] = [];
  /** Liveness failures. */
  readonly stalls: Note[] = [];
  /** What the run has seen for itself to break a guarantee, apart from the histories. */
  readonly violations: { readonly check: string; readonly message: string }[] = [];
  readonly #now: () => number;
  readonly #print: (line: string) => void;
  readonly #ended = new AbortController();

  constructor(now: () => number, print: (line: string) => void) {
    this.#now = now;
    this.#print = print;
    setMaxListeners(0, this.#ended.signal);
  }

  /** Aborts at an interrupt, and at the first crash or violation, since further faults would only obscure that. */
  get ended(): AbortSignal {
    return this.#ended.signal;
  }

  /** Ends the run early, and prints why. */
  endEarly(reason: string): void {
    if (!this.ended.aborted) this.progress(reason);
    this.#ended.abort();
  }

  /** True if a fault of this nemesis has been healed, or an operation of this kind has succeeded or failed. */
  hasFinished(nemesis: string): boolean {
    return this.faults.some((span) => matchesName(span.nemesis, nemesis) && span.healedMs !== null);
  }

  now(): number {
    return this.#now();
  }

  begin(nemesis: string, what: string, track: FaultSpan['track'], beganMs = this.#now()): FaultSpan {
    const span: FaultSpan = {
      nemesis,
      what,
      track,
      beganMs,
      healedMs: null,
      ended: '',
    };
    // An aimed fault is recorded after the plan that it has started, although it may have begun before that.
    this.faults.splice(this.faults.findLastIndex((other) => other.beganMs <= beganMs) + 1, 0, span);
    const start = this.#now() - beganMs > LATE_MS ? ` (began at ${(beganMs / 1000).toFixed(1)} s)` : '';
    this.progress(`${nemesis}: ${what}${start}`);
    return span;
  }

  /** Records the result of a reshard or membership operation. */
  end(span: FaultSpan, ended: string): void {
    span.healedMs = this.#now();
    span.ended = ended;
  }

  /** Adds a note to the report without printing it. */
  noteSilently(text: string): void {
    this.notes.push({ atMs: this.#now(), text });
  }

  note(text: string): void {
    this.notes.push({ atMs: this.#now(), text });
    this.progress(text);
  }

  crash(text: string): void {
    this.crashes.push({ atMs: this.#now(), text });
    this.progress(`CRASH: ${text}`);
    this.#ended.abort();
  }

  violation(check: string, message: string): void {
    this.violations.push({ check, message });
    this.endEarly(`VIOLATION in ${check}, so the run ends now: ${message}`);
  }

  /** Returns the messages of the violations that a check has found. */
  violationsOf(check: string): string[] {
    return this.violations.flatMap((each) => (each.check === check ? each.message : []));
  }

  stall(text: string): void {
    this.stalls.push({ atMs: this.#now(), text });
    this.progress(`NO PROGRESS: ${text}`);
  }

  /** Prints a line that the report does not keep. */
  progress(text: string): void {
    this.#print(`${(this.#now() / 1000).toFixed(1).padStart(7)} s  ${text}`);
  }
}
