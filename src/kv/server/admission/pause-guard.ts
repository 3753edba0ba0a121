/**
 * Finds the input that has waited in a socket while this process was paused. A timeout starts only when the node reads
 * the request, so such a write would otherwise run, and could undo what its client has since done through another node.
 */
import type { Socket } from 'node:net';
import { setImmediate } from 'node:timers/promises';

/** Shorter pauses also occur on a node that is only busy. */
const MIN_PAUSE_MS = 500;
/** What the accept queues of both listeners hold. Under constant load, those queues might never be seen empty. */
const MAX_QUEUED_CONNECTIONS = 1_024;

export const ABANDONED = 'this node was paused, and the client has closed its side of the connection meanwhile';

/** Resolves after the event loop has polled all sockets once more. */
const nextPoll = (): Promise<void> => setImmediate().then(() => setImmediate());

/** Resolves to true if the client has closed the connection right behind the input that was just read. */
export const isAbandoned = (socket: Socket): Promise<boolean> =>
  nextPoll().then(() => socket.readableEnded || socket.destroyed);

export class PauseGuard {
  readonly #maxMessageAgeMs: () => number;
  /** The length of the pause for each connection that has just left an accept queue. */
  readonly #accepted = new Map<Socket, number>();
  #acceptedCount = 0;

  /** @param maxMessageAgeMs how long the input of an established connection may have waited if it is read now */
  constructor(maxMessageAgeMs: () => number) {
    this.#maxMessageAgeMs = maxMessageAgeMs;
  }

  /**
   * Call for each new connection. Node.js accepts one per turn of the event loop, so working through those that queued up
   * during a pause can take any time. Each passes the pause on to the next, until a turn finds the queues empty.
   */
  onAccept(socket: Socket): void {
    if (this.#accepted.size === 0) this.#acceptedCount = 0;
    const previousMs = ++this.#acceptedCount > MAX_QUEUED_CONNECTIONS ? [] : this.#accepted.values();
    const pauseMs = Math.max(this.pausedMs(socket), ...previousMs);
    if (pauseMs === 0) return;
    this.#accepted.set(socket, pauseMs);
    void nextPoll().then(() => this.#accepted.delete(socket));
  }

  /** Call when input arrives. Returns the length of the pause that it may have waited for, or 0. */
  pausedMs(socket: Socket): number {
    const ageMs = this.#accepted.get(socket) ?? this.#maxMessageAgeMs();
    return ageMs > MIN_PAUSE_MS ? ageMs : 0;
  }
}
