/**
 * Notices two processes that say they are the same node: somebody has started a copy of a data_dir beside the original. Both show the
 * right incarnation, and each says where it is, so that their peers would follow them to and fro, with a new map each time.
 *
 * A process that has ended does not come back: so where words of two that began at different times go on alternating, both run.
 */
import type { Clock, EventSink, NodeId } from '../../raft/index.js';

/** One word of the process before may still have been under way. */
const RETURNS = 3;
/** One that is not heard for so long has ended. */
const FORGET_MS = 10_000;

interface Lives {
  /** Processes by when they began. */
  readonly now: number;
  readonly before: number | null;
  /** The one that was there when the other came; null: nobody has come back. */
  readonly first: number | null;
  /** How often one came back after the other. */
  readonly returns: number;
  readonly changedMs: number;
}

export class DuplicateNodeDetector {
  readonly #clock: Clock;
  readonly #event: EventSink;
  readonly #lives = new Map<NodeId, Lives>();

  constructor(clock: Clock, event: EventSink) {
    this.#clock = clock;
    this.#event = event;
  }

  /** `began_ms`: when the process that speaks did, by its own clock. False: it is the one that came later, and is not to be followed. */
  heard(node: NodeId, beganMs: number): boolean {
    if (this.#lives.get(node)?.now !== beganMs) this.#changed(node, beganMs);
    return !this.includes(node) || this.#lives.get(node)?.first === beganMs;
  }

  #changed(node: NodeId, beganMs: number): void {
    const known = this.#lives.get(node);
    const isBack = known?.before === beganMs && !this.#isOver(known);
    const returns = isBack ? known.returns + 1 : 0;
    const first = isBack ? (known.first ?? beganMs) : null;
    const before = known?.now ?? null;
    this.#lives.set(node, { now: beganMs, before, first, returns, changedMs: this.#clock.monotonicMs() });
    if (returns !== RETURNS) return;
    const text = `two processes run as ${node}, one of them on a copy of its data_dir. End that one and remove the copy: it can vote and confirm writes in the name of ${node}`;
    this.#event('error', text, { peer: node });
  }

  /** Both have been heard lately. */
  includes(node: NodeId): boolean {
    const lives = this.#lives.get(node);
    return lives !== undefined && lives.returns >= RETURNS && !this.#isOver(lives);
  }

  #isOver({ changedMs }: Lives): boolean {
    return this.#clock.monotonicMs() - changedMs >= FORGET_MS;
  }
}
