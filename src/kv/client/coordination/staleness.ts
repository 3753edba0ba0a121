/** Decides when a stream must tell its consumer that it is no longer current, and how. */
import { CALL_OPTIONS, FUNCTION, type OptionTypes } from '../arguments.ts';
import { outlastsTimeout, type QuorateError } from '../errors.ts';
import type { CallOptions } from '../types.ts';

/** The options of a stream that yields plain values, which cannot carry an error. */
export interface StreamOptions extends CallOptions {
  /**
   * Called once when the last value can no longer be kept current, as when its shard is lost. The stream then continues,
   * and yields a value as soon as it is current again, even an unchanged one. Without this option, the stream throws.
   */
  readonly onStale?: ((error: QuorateError) => void) | undefined;
}

export const STREAM_OPTIONS: OptionTypes<StreamOptions> = { onStale: FUNCTION, ...CALL_OPTIONS };

/** Unless a node reports a lost shard, a stream waits at least this long, so that it outlasts a restart of all nodes. */
const MIN_INTERRUPTION_MS = 30_000;

/** @param error the error of the stream's latest call, if that has failed */
export const isOverdue = (error: QuorateError | null, interruptedForMs: number, timeoutMs: number): boolean =>
  (error !== null && outlastsTimeout(error.problem, timeoutMs)) ||
  interruptedForMs >= Math.max(MIN_INTERRUPTION_MS, timeoutMs);

/** Passes the error to the consumer's callback, or throws it if there is none. */
export function reportStale(onStale: StreamOptions['onStale'], error: QuorateError): void {
  if (onStale === undefined) throw error;
  onStale(error);
}
