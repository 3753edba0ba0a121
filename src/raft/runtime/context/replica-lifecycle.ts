/**
 * Tracks whether a replica is active. It becomes inactive on shutdown, on corruption (which affects only this replica)
 * or on an I/O error (which stops the node). It then sends and writes nothing, and all waiters are completed.
 */
import { DivergedError } from '../../core/index.ts';
import { EngineReadError, isCorruption, UnsupportedFormatError } from './corruption.ts';
import type { EventSink } from './environment.ts';

interface LifecycleHooks {
  /** Stops writes to the engine. */
  readonly freeze: () => void;
  /** Completes all pending proposals and reads. */
  readonly abandon: () => void;
  /** Called once if the replica fails. */
  readonly failed: (error: Error) => void;
  readonly changed: () => void;
  /** Stops the node. */
  readonly fatal: (error: Error) => void;
  readonly event: EventSink;
}

export class ReplicaLifecycle {
  readonly #options: LifecycleHooks;
  #failure: string | null = null;
  #unsupported = false;
  #corrupt = false;
  #diverged = false;
  #stopped = false;
  #isFatal = false;

  constructor(options: LifecycleHooks) {
    this.#options = options;
  }

  /** Neither stopped nor failed. */
  get active(): boolean {
    return !this.#stopped && this.#failure === null;
  }

  get stopped(): boolean {
    return this.#stopped;
  }

  /** Why the replica failed, or null. */
  get failure(): string | null {
    return this.#failure;
  }

  /** True if the replica failed only because it needs a newer build. Its files are intact. */
  get unsupported(): boolean {
    return this.#unsupported;
  }

  /** True if the failure lies in the replica's files, so that rebuilding it helps. A bug or a lack of memory is not. */
  get corrupt(): boolean {
    return this.#corrupt;
  }

  /** True if the replica stopped with a `DivergedError`. */
  get diverged(): boolean {
    return this.#diverged;
  }

  /** Stops this replica after corruption, an invariant failure or an unsupported entry. */
  markFailed(error: Error): void {
    if (!this.active) return;
    this.#failure = error.message;
    this.#corrupt = isCorruption(error);
    this.#diverged = error instanceof DivergedError;
    this.#options.freeze();
    this.#options.failed(error);
    this.#unsupported = error instanceof UnsupportedFormatError;
    const what = this.#unsupported
      ? 'has stopped'
      : `${this.#diverged ? 'has diverged' : 'is damaged'} and has stopped`;
    this.#options.event('error', `replica ${what}: ${error.message}`, { stack: error.stack });
    this.#options.abandon();
    this.#options.changed();
  }

  /** Handles an exception from a turn or a read. An I/O error must not mark intact files as corrupt. */
  fail(error: Error): void {
    if (error instanceof EngineReadError) this.fatal(error);
    else this.markFailed(error);
  }

  /** Handles an engine error: corruption stops the replica, anything else the node. */
  engineFailed(error: Error): void {
    if (!this.active) return;
    if (isCorruption(error)) this.markFailed(error);
    else this.fatal(error);
  }

  /** Deactivates the replica and stops the node. */
  fatal(error: Error): void {
    if (this.#isFatal || this.#stopped) return;
    this.#isFatal = true;
    this.#failure ??= error.message;
    this.#options.freeze();
    this.#options.abandon();
    this.#options.fatal(error);
  }

  stop(): void {
    this.#stopped = true;
    this.#options.abandon();
  }
}
