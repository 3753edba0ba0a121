/**
 * Limits the memory held by large responses that clients have not read. Above the limit, connections of stalled readers
 * are destroyed; otherwise a few hundred of them could exhaust memory before the socket timeout.
 */
import type { ServerResponse } from 'node:http';
import { STALLED_MS, STEP_BYTES } from './body-intake.js';
import type { AnsweringSocket } from './connections.js';

/** Smaller responses are not tracked. */
export const LARGE_BYTES = 65_536;
const UNREAD_BYTES_MAX = 256 * 1_048_576;

interface Unread {
  readonly socket: AnsweringSocket;
  readonly bytes: number;
  leftBytes: number;
  /** `performance.now()` at the last observed progress. */
  stepMs: number;
}

export class UnreadAnswers {
  readonly #unread = new Set<Unread>();
  #bytes = 0;

  /** Tracks a response that has just been ended with a body of `bytes`. */
  add(res: ServerResponse, bytes: number): void {
    const socket: AnsweringSocket | null = res.socket;
    if (socket === null || res.destroyed) return;
    const answer = { socket, bytes, leftBytes: leftOf(socket), stepMs: performance.now() };
    this.#unread.add(answer);
    this.#bytes += bytes;
    res.once('close', () => this.#drop(answer));
    if (this.#bytes > UNREAD_BYTES_MAX) this.#makeRoom();
  }

  #drop(answer: Unread): void {
    if (this.#unread.delete(answer)) this.#bytes -= answer.bytes;
  }

  #makeRoom(): void {
    const nowMs = performance.now();
    for (const answer of this.#unread) {
      const leftBytes = leftOf(answer.socket);
      if (answer.leftBytes - leftBytes >= STEP_BYTES) {
        answer.leftBytes = leftBytes;
        answer.stepMs = nowMs;
      } else if (nowMs - answer.stepMs >= STALLED_MS) {
        this.#drop(answer);
        answer.socket.destroy();
        if (this.#bytes <= UNREAD_BYTES_MAX) return;
      }
    }
  }
}

const leftOf = ({ _handle: handle }: AnsweringSocket): number => handle?.writeQueueSize ?? 0;
