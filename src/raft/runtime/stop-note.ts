/**
 * Keeps a replica stopped across restarts if its files look intact, but another member has shown that they are not to
 * be trusted. After a restart that member may be unreachable, and the replica would vote and serve reads again.
 */
import { DivergedError, LostEntriesError } from '../core/index.ts';
import type { StateEngines, Timer } from '../ports.ts';
import { ReplicaCorruptError } from './context/corruption.ts';
import type { EventSink, ReplicaEnvironment } from './context/environment.ts';

const CORRUPT = 'corrupt: ';
const DIVERGED = 'diverged: ';
const RETRY_MS = 1_000;

/** Returns the error that stopped the engine's replica, or null. */
export async function readStopNote(engines: StateEngines, engine: string): Promise<Error | null> {
  const note = await engines.readStopNote(engine);
  if (note === null) return null;
  if (note.startsWith(CORRUPT)) return new ReplicaCorruptError(note.slice(CORRUPT.length));
  return new DivergedError(note.replace(DIVERGED, ''));
}

export class StopNoteWriter {
  readonly #environment: ReplicaEnvironment;
  readonly #event: EventSink;
  #writing: Promise<void> | null = null;
  #retry: Timer | null = null;

  constructor(environment: ReplicaEnvironment, event: EventSink) {
    this.#environment = environment;
    this.#event = event;
  }

  /** Ignores other failures: a restart either finds them again or cures them. */
  record(engine: string, error: Error): void {
    if (error instanceof DivergedError) this.#write(engine, DIVERGED + error.message);
    else if (error instanceof LostEntriesError) this.#write(engine, CORRUPT + error.message);
  }

  /** Retries until it succeeds, since the disk may be full. */
  #write(engine: string, note: string): void {
    const { engines, clock } = this.#environment;
    this.#writing = engines.writeStopNote(engine, note).catch((err: unknown) => {
      if (this.#retry === null) this.#event('warn', 'cannot record that the replica has stopped; will retry', { err });
      this.#retry = clock.after(RETRY_MS, () => this.#write(engine, note));
    });
  }

  async close(): Promise<void> {
    await this.#writing;
    this.#retry?.cancel();
  }
}
