/**
 * Event log of a run. Timestamps are milliseconds since its start. Property names, in snake_case, are the format of
 * `events.json`.
 */

export interface FaultSpan {
  readonly nemesis: string;
  /** For example `kill -9 n1, n3`. */
  readonly what: string;
  readonly track: 'faults' | 'reshards' | 'members';
  readonly beganMs: number;
  /** When healing began; null while active. */
  healedMs: number | null;
  /** Result of a reshard or membership operation. */
  ended: string;
}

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

export class Journal {
  readonly faults: FaultSpan[] = [];
  readonly leaders: LeaderChange[] = [];
  readonly epochs: EpochChange[] = [];
  readonly notes: Note[] = [];
  /** Unexpected node exits and harness failures. */
  readonly crashes: Note[] = [];
  /** Liveness failures. */
  readonly stalls: Note[] = [];
  readonly #now: () => number;
  readonly #print: (line: string) => void;
  readonly #crashed = new AbortController();

  constructor(now: () => number, print: (line: string) => void) {
    this.#now = now;
    this.#print = print;
  }

  /** Aborts on the first crash, since further faults would obscure it. */
  get crashed(): AbortSignal {
    return this.#crashed.signal;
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
    this.faults.push(span);
    this.#line(`${nemesis}: ${what}`);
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
    this.#line(text);
  }

  crash(text: string): void {
    this.crashes.push({ atMs: this.#now(), text });
    this.#line(`CRASH: ${text}`);
    this.#crashed.abort();
  }

  stall(text: string): void {
    this.stalls.push({ atMs: this.#now(), text });
    this.#line(`NO PROGRESS: ${text}`);
  }

  #line(text: string): void {
    this.#print(`${(this.#now() / 1000).toFixed(1).padStart(7)} s  ${text}`);
  }
}
