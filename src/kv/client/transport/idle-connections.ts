/**
 * Closes keep-alive connections that may have died without notice.
 *
 * A NAT or a firewall forgets an idle connection, as that of a frozen process, and then drops its packets silently. A
 * request on it can only time out. A pool has up to hundreds of them, and each would cost a call its whole attempt.
 */
import type { ClientRequest, Agent as HttpAgent } from 'node:http';
import type { Socket } from 'node:net';

/** Below the idle timeout of NATs, and above the 5 s between the requests of a lease or a waiting lock. */
const MAX_IDLE_MS = 10_000;
const SWEEP_GAP_MS = 1_000;
/** A caller that aborts a request sooner than this has learned nothing about the connection. */
const MIN_SILENCE_MS = 100;

export class IdleConnections {
  readonly #agents: () => readonly HttpAgent[];
  /**
   * When each connection's last request began. The end of the request would not do, because a process that thaws first
   * reads the responses that arrived long ago. Uses the wall clock, which also runs while the host is suspended.
   */
  readonly #usedMs = new WeakMap<Socket, number>();
  #sweptMs = 0;

  constructor(agents: () => readonly HttpAgent[]) {
    this.#agents = agents;
  }

  /** Call it before each request. A timer would not do: after a freeze, the application's own timers may run first. */
  closeOld(): void {
    const nowMs = Date.now();
    if (Math.abs(nowMs - this.#sweptMs) < SWEEP_GAP_MS) return;
    this.#sweptMs = nowMs;
    this.#closeUnusedSince(nowMs - MAX_IDLE_MS);
  }

  /**
   * If the request waits in vain on a reused connection, closes the idle ones that have not been used since.
   * @param abandoned aborts when the request is given up. Its own events come too late for a retry that follows at once.
   */
  track(request: ClientRequest, abandoned: AbortSignal): void {
    const startMs = Date.now();
    const onFailure = (): void => {
      if (request.reusedSocket && Date.now() - startMs >= MIN_SILENCE_MS) this.#closeUnusedSince(startMs);
    };
    abandoned.addEventListener('abort', onFailure);
    request.once('socket', (socket) => this.#usedMs.set(socket, startMs));
    request.once('error', onFailure).once('response', () => abandoned.removeEventListener('abort', onFailure));
    request.once('close', () => {
      // An old connection has returned to the pool, where the last sweep has not seen it.
      if (Date.now() - startMs >= MAX_IDLE_MS) this.#sweptMs = 0;
    });
  }

  #closeUnusedSince(sinceMs: number): void {
    const nowMs = Date.now();
    for (const socket of this.#agents().flatMap(({ freeSockets }) => Object.values(freeSockets).flat())) {
      const usedMs = (socket && this.#usedMs.get(socket)) ?? 0;
      // A time in the future means that the clock was set back, so the age is unknown.
      if (usedMs <= sinceMs || usedMs > nowMs) socket?.destroy();
    }
  }
}
