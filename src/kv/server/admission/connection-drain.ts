/**
 * Decides when a node that is out of service closes its client connections. A load balancer only chooses where new
 * connections go, so the clients on open ones would otherwise stay. See docs/design/node.md, "Leaving service".
 */
import type { EventEmitter } from 'node:events';
import type { OutOfService } from '../../api/admin/cluster.ts';

/** A load balancer checks a node's health at least this often. */
const MAX_CHECK_INTERVAL_MS = 60_000;
/**
 * The interval between sweeps, which is how long a silent connection stays open. Closing is safest right after a
 * response, so a node that has waited for its load balancer also waits longer for the next request.
 */
const SWEEP_MS = { quick: 500, patient: 1_500 } as const;
/** How long closing may take. Clients that know only this node's address keep coming back. */
export const MAX_CLOSING_MS = 5_000;
/** A drained node waits longer for the connections that it had before, whose last requests may need their whole timeout. */
const MAX_DRAINED_MS = 15_000;

/** What the drain needs of its node. */
interface DrainedNode {
  readonly reason: OutOfService | null;
  readonly isStopping: boolean;
  /** Set by the drain. */
  servesClients: boolean;
}

/** All times are from `performance.now()`. */
export class ConnectionDrain {
  readonly #sweeps: (() => void)[] = [];
  /** The open connections that have sent a request on keys before closing began. */
  readonly #sockets = new Set<EventEmitter>();
  #checkedMs = Number.NEGATIVE_INFINITY;
  #requestMs = Number.NEGATIVE_INFINITY;
  #unreadyMs: number | null = null;
  #closing: { readonly sinceMs: number; readonly sweepMs: number; readonly timer: NodeJS.Timeout } | null = null;

  /** True while each connection is to be closed at the next point where that fails no request. */
  get isClosing(): boolean {
    return this.#closing !== null;
  }

  /** Calls `sweep` when closing begins, and then periodically. */
  onSweep(sweep: () => void): void {
    this.#sweeps.push(sweep);
  }

  /** Call for `/readyz?serving`. That is how a node finds out that it is behind a load balancer. */
  noteHealthCheck(): void {
    this.#checkedMs = performance.now();
  }

  /** Call for requests on keys. */
  noteRequest(socket: EventEmitter): void {
    this.#requestMs = performance.now();
    if (this.isClosing || this.#sockets.has(socket)) return;
    this.#sockets.add(socket.once('close', () => this.#sockets.delete(socket)));
  }

  /**
   * Begins or ends closing, according to the node's state. Call it several times a second.
   * @param delayMs how long a load balancer may take to notice that the node is unready
   * @param isBypassed true if this is a worker whose siblings already get all new connections
   */
  update(node: DrainedNode, delayMs: number, isBypassed = false): void {
    const { reason } = node;
    const nowMs = performance.now();
    const isBalanced = isBypassed || nowMs - this.#checkedMs < MAX_CHECK_INTERVAL_MS;
    // Without a load balancer, the clients of an isolated node would only reconnect to it.
    if (reason === null || (reason === 'isolated' && !isBalanced && !node.isStopping)) {
      this.#unreadyMs = null;
      this.endClosing();
    } else {
      this.#unreadyMs ??= nowMs;
      // An isolated or removed node cannot forward requests while it waits. An idle node does wait, because the load
      // balancer may send it the next connection.
      const waits = isBalanced && (reason === 'drained' || reason === 'stopping');
      if (!waits) this.beginClosing();
      else if (isBypassed || nowMs - this.#unreadyMs >= delayMs) this.beginClosing(SWEEP_MS.patient);
      else if (!node.isStopping) this.endClosing();
    }
    // An overloaded node can look isolated for a moment, and its load balancer has then had no time to react.
    node.servesClients = reason === 'isolated' || !this.#haveClientsLeft(nowMs);
  }

  /** Does nothing if closing has begun. */
  beginClosing(sweepMs: number = SWEEP_MS.quick): void {
    if (this.#closing !== null) return;
    const sweepAll = (): void => {
      if (this.isClosing) for (const sweep of this.#sweeps) sweep();
    };
    // Timers run before input is read, so a connection whose request has just arrived would look silent.
    const timer = setInterval(() => setImmediate(sweepAll), sweepMs).unref();
    this.#closing = { sinceMs: performance.now(), sweepMs, timer };
    sweepAll();
  }

  /** Also call it after the last `update`, to stop the timer. */
  endClosing(): void {
    clearInterval(this.#closing?.timer);
    this.#closing = null;
  }

  #haveClientsLeft(nowMs: number): boolean {
    if (this.#closing === null) return false;
    const { sinceMs, sweepMs } = this.#closing;
    if (this.#sockets.size > 0) return nowMs - sinceMs > MAX_DRAINED_MS;
    return nowMs - Math.max(sinceMs, this.#requestMs) > sweepMs || nowMs - sinceMs > MAX_CLOSING_MS;
  }
}
