/**
 * Detects two processes running as the same node, which happens when a copy of a data_dir is started next to the
 * original. Both present the right incarnation, so peers would flip between their addresses, with a new map each time.
 *
 * A process that has exited never returns, so heartbeats that keep alternating between two start times prove that both
 * are running.
 */
import type { Clock, EventSink, NodeId } from '../../../raft/index.js';

/** More than one, because a heartbeat from before a restart may arrive late. */
const MIN_ALTERNATIONS = 3;
/** The duplicate is considered gone after this long without an alternation. */
const EXPIRY_MS = 10_000;

interface ProcessHistory {
  /** Processes are identified by their start time. */
  readonly current: number;
  readonly previous: number | null;
  /** The process that was running when the other appeared. Null until they have alternated. */
  readonly original: number | null;
  readonly alternations: number;
  readonly changedMs: number;
}

export class DuplicateNodeDetector {
  readonly #clock: Clock;
  readonly #event: EventSink;
  readonly #histories = new Map<NodeId, ProcessHistory>();

  constructor(clock: Clock, event: EventSink) {
    this.#clock = clock;
    this.#event = event;
  }

  /**
   * Records a heartbeat from the process that started at `startedMs` on its own clock. Returns false if the sender is
   * the duplicate, whose address must be ignored.
   */
  observe(node: NodeId, startedMs: number): boolean {
    if (this.#histories.get(node)?.current !== startedMs) this.#recordSwitch(node, startedMs);
    return !this.isDuplicated(node) || this.#histories.get(node)?.original === startedMs;
  }

  #recordSwitch(node: NodeId, startedMs: number): void {
    const known = this.#histories.get(node);
    const alternated = known?.previous === startedMs && !this.#isExpired(known);
    const alternations = alternated ? known.alternations + 1 : 0;
    const original = alternated ? (known.original ?? startedMs) : null;
    const previous = known?.current ?? null;
    this.#histories.set(node, {
      current: startedMs,
      previous,
      original,
      alternations,
      changedMs: this.#clock.monotonicMs(),
    });
    if (alternations !== MIN_ALTERNATIONS) return;
    const text =
      `two processes are running as ${node}, one on a copy of its data_dir. ` +
      `Stop that process and delete the copy: it can vote and acknowledge writes as ${node}`;
    this.#event('error', text, { peer: node });
  }

  isDuplicated(node: NodeId): boolean {
    const history = this.#histories.get(node);
    return history !== undefined && history.alternations >= MIN_ALTERNATIONS && !this.#isExpired(history);
  }

  #isExpired({ changedMs }: ProcessHistory): boolean {
    return this.#clock.monotonicMs() - changedMs >= EXPIRY_MS;
  }
}
