/** Writes large and streamed response bodies at the pace of the client, and accounts for what it has not read. */
import type { ServerResponse } from 'node:http';
import type { Reservation } from '../../../api/limits/allowance.ts';
import { BYTES_PER_MS, type Claim, STALLED_MS } from '../../admission/byte-pool.ts';
import { connectionOf, isClientGone } from './connection.ts';
import type { ResponseStream } from './response.ts';

/** Bodies are written in slices, because TLS copies each write whole and progress shows only when one completes. */
const SLICE_BYTES = 65_536;

/** Writes one response, and releases its claim at the end. The pool may close the connection to free the memory. */
export class BodyWriter {
  readonly #res: ServerResponse;
  readonly #claim: Claim;
  readonly #reservation: Reservation;
  #resume = (): void => {};

  constructor(res: ServerResponse, claim: Claim, category: string) {
    this.#res = res;
    this.#claim = claim;
    this.#reservation = claim.reservation(category);
    claim.evict = () => res.req.socket.destroy();
    res.on('drain', () => this.#resume());
    res.once('close', () => {
      claim.release();
      this.#resume();
    });
    if (res.destroyed) claim.release();
  }

  /** @param isShared true if many responses send the same buffer, so that only the part being written counts */
  async end(body: Buffer, isShared: boolean): Promise<void> {
    this.#reservation.set(isShared ? SLICE_BYTES : body.length);
    this.#claim.share.turns.spend(body.length / BYTES_PER_MS);
    const lastAt = Math.max(0, body.length - SLICE_BYTES);
    if (lastAt > 0) await this.#write(body.subarray(0, lastAt));
    this.#claim.blockedSinceMs = performance.now();
    this.#res.end(body.subarray(lastAt));
  }

  /**
   * Resolves when the stream has ended or the client has disconnected, and rejects if the stream fails. The next chunk
   * is requested only once the socket has room, so a slow client holds one chunk beyond the socket's buffer.
   */
  async pipe(stream: ResponseStream): Promise<void> {
    const res = this.#res;
    res.once('close', () => stream.close());
    // Replaces the inactivity timeout, which would disconnect a slow reader that takes minutes to drain the socket's
    // buffers. TCP still detects a peer that is gone, because there is always unacknowledged data or a periodic event.
    // Once the stream is closed, for example by a revocation, a client that does not read is disconnected.
    res.setTimeout(STALLED_MS, () => (stream.isClosed?.() ? res.destroy() : res.setTimeout(STALLED_MS)));
    res.flushHeaders();
    if (isClientGone(res.req)) stream.close();
    else connectionOf(res.req.socket)!.beginLongWait(() => stream.close());
    try {
      while (!res.destroyed && (await this.#writeNext(stream)));
    } finally {
      stream.close();
      this.#claim.blockedSinceMs = performance.now();
      res.end();
    }
  }

  /** Returns false at the end. A function of its own, so that a chunk is not retained while the next one is awaited. */
  #writeNext(stream: ResponseStream): Promise<boolean> {
    return stream.next().then((chunk) => {
      if (chunk === null) return false;
      const bytes = Buffer.from(chunk);
      this.#reservation.set(bytes.length);
      return this.#write(bytes).then(() => {
        this.#reservation.set(0);
        return true;
      });
    });
  }

  async #write(bytes: Buffer): Promise<void> {
    for (let at = 0; at < bytes.length && !this.#res.destroyed; at += SLICE_BYTES) {
      const slice = bytes.subarray(at, at + SLICE_BYTES);
      // A short last slice can stay in a full socket without making this loop wait. It is copied, because it would keep
      // all of `bytes` in memory after their reservation has ended.
      if (this.#res.write(at > 0 && slice.length < SLICE_BYTES ? Buffer.from(slice) : slice)) continue;
      this.#claim.blockedSinceMs = performance.now();
      await new Promise<void>((resolve) => {
        this.#resume = resolve;
      });
      this.#claim.blockedSinceMs = Number.POSITIVE_INFINITY;
    }
  }
}
