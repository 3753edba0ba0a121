/**
 * Large answers that are on their way. Each is kept in memory until its client has taken it: a few hundred clients that ask for pages of
 * megabytes, and then do something else, would take all there is before `server.timeout` ends them. So one of which next to nothing is taken
 * gives way to others where they are too many, as a body does that hardly arrives.
 */
import type { ServerResponse } from 'node:http';
import { STALLED_MS, STEP_BYTES } from './body-intake.js';
import type { AnsweringSocket } from './connections.js';

/** Only these are counted: there are not so many connections that smaller ones matter. */
export const LARGE_BYTES = 65_536;
const UNREAD_BYTES_MAX = 256 * 1_048_576;

interface Unread {
  readonly socket: AnsweringSocket;
  readonly bytes: number;
  leftBytes: number;
  /** `performance.now()` of when it was last seen to come a step further. */
  stepMs: number;
}

export class UnreadAnswers {
  readonly #unread = new Set<Unread>();
  #bytes = 0;

  /** `res` has just been ended with so many bytes, `LARGE_BYTES` at least. */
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
