/**
 * Reads a request body into one buffer, limited both per body and across all bodies in flight. A body counts against
 * the budget until its response is sent. When the budget is exhausted, stalled uploads are evicted.
 *
 * A body completes as soon as `Content-Length` bytes have arrived, one event loop iteration before the `end` event.
 */
import type { IncomingMessage } from 'node:http';
import { EMPTY_BODY } from './response.js';

/**
 * A transfer is stalled if it advances by less than `PROGRESS_BYTES` in this time. Without eviction, a few dozen dead
 * or slow clients could block all writes on this node until `requestTimeout`.
 */
export const STALLED_MS = 5_000;
export const PROGRESS_BYTES = 16_384;

/** The shard that a body is charged to, or null if there is no per-shard limit. */
export type Shard = number | null;

/** A partly received body. */
interface Upload {
  /** `performance.now()` at its last progress. */
  readonly lastProgressMs: number;
  readonly shard: Shard;
  /** Received so far. */
  readonly bytes: number;
  evict(): void;
}

/**
 * Limits the bytes of bodies in flight. A shard may hold at most as much as remains free, so that large writes to an
 * unresponsive shard cannot starve the others. The router's admission control applies the same rule, but only to
 * complete requests.
 */
export class BodyBudget {
  readonly limitBytes: number;
  #inflightBytes = 0;
  readonly #byShard = new Map<Shard, number>();
  /** Ordered by last progress, oldest first. */
  readonly #uploads = new Set<Upload>();

  constructor(limitBytes: number) {
    this.limitBytes = limitBytes;
  }

  get inflightBytes(): number {
    return this.#inflightBytes;
  }

  /** Returns whether `bytes` more fit, evicting stalled uploads if that makes them fit. */
  fits(bytes: number, shard: Shard): boolean {
    const missingBytes = this.#usedBy(shard) + bytes - (this.limitBytes - this.#inflightBytes);
    if (missingBytes <= 0) return true;
    const stalled = this.#selectVictims(missingBytes, shard);
    for (const body of stalled) body.evict();
    return stalled.length > 0;
  }

  #usedBy(shard: Shard): number {
    return shard === null ? 0 : (this.#byShard.get(shard) ?? 0);
  }

  /**
   * Selects stalled uploads that together free `missingBytes`, or none if that is impossible. Never evicts in favour of
   * a shard that already holds more than the victim's shard.
   */
  #selectVictims(missingBytes: number, shard: Shard): Upload[] {
    const stalled: Upload[] = [];
    const latestMs = performance.now() - STALLED_MS;
    let leftBytes = missingBytes;
    for (const body of this.#uploads) {
      if (body.lastProgressMs > latestMs) break;
      if (body.shard !== null && this.#usedBy(body.shard) < this.#usedBy(shard)) continue;
      stalled.push(body);
      // An upload to the same shard counts twice: it frees budget and lowers the shard's usage.
      leftBytes -= shard !== null && body.shard === shard ? 2 * body.bytes : body.bytes;
      if (leftBytes <= 0) return stalled;
    }
    return [];
  }

  recordProgress(body: Upload): void {
    this.#uploads.delete(body);
    this.#uploads.add(body);
  }

  /** Stops tracking an upload that completed or failed. */
  untrack(body: Upload): void {
    this.#uploads.delete(body);
  }

  acquire(bytes: number, shard: Shard): void {
    this.#inflightBytes += bytes;
    if (shard !== null) this.#byShard.set(shard, (this.#byShard.get(shard) ?? 0) + bytes);
  }

  release(bytes: number, shard: Shard): void {
    this.acquire(-bytes, shard);
    if (this.#inflightBytes < 0) throw new Error('invariant: released more body bytes than were acquired');
  }
}

/** Each chunk costs about 400 bytes of overhead, so every run of this many is concatenated. */
const CHUNKS_MAX = 1_024;

type BodyResult =
  | { readonly kind: 'whole'; readonly body: Buffer }
  | { readonly kind: 'too_large' }
  | { readonly kind: 'overloaded' }
  /** Evicted to free budget for other uploads. */
  | { readonly kind: 'stalled' }
  /** The client disconnected; no response can be sent. */
  | { readonly kind: 'aborted' };

interface BodyLimits {
  readonly valueBytes: number;
  readonly budget: BodyBudget;
  readonly shard: Shard;
}

/** Returns `Content-Length`, or null for a chunked body. Node.js has already rejected malformed values. */
export function declaredLength(req: IncomingMessage): number | null {
  const declared = req.headers['content-length'];
  if (declared !== undefined) return Number(declared);
  return req.headers['transfer-encoding'] === undefined ? 0 : null;
}

/** True if the client waits for `100 Continue`. Other `Expect` values have been rejected earlier. */
export function expectsContinue(req: IncomingMessage): boolean {
  return req.headers.expect !== undefined && req.httpVersion === '1.1';
}

/**
 * Reads the body and calls `done` exactly once. After `whole`, the caller must release the body's bytes from the
 * budget; other results hold none.
 */
export function readBody(
  req: IncomingMessage,
  declaredBytes: number | null,
  limits: BodyLimits,
  done: (result: BodyResult) => void,
): void {
  if (declaredBytes === 0) {
    done({ kind: 'whole', body: EMPTY_BODY });
    return;
  }
  new BodyReader(req, declaredBytes, limits, done).listen();
}

class BodyReader implements Upload {
  readonly #req: IncomingMessage;
  readonly #declaredBytes: number | null;
  readonly #limits: BodyLimits;
  readonly #done: (result: BodyResult) => void;
  readonly #chunks: Buffer[] = [];
  /** Number of leading `#chunks` that are already concatenated runs. */
  #joined = 0;
  bytes = 0;
  /** The size at which progress is next recorded. */
  #nextProgressBytes = 0;
  #finished = false;
  lastProgressMs = 0;

  constructor(
    req: IncomingMessage,
    declaredBytes: number | null,
    limits: BodyLimits,
    done: (result: BodyResult) => void,
  ) {
    this.#req = req;
    this.#declaredBytes = declaredBytes;
    this.#limits = limits;
    this.#done = done;
  }

  get shard(): Shard {
    return this.#limits.shard;
  }

  listen(): void {
    this.#req.on('data', (chunk: Buffer) => this.#onChunk(chunk));
    if (this.#declaredBytes === null) this.#req.on('end', () => this.#finishWhole());
    this.#req.on('close', () => this.#fail('aborted'));
  }

  #onChunk(chunk: Buffer): void {
    if (this.#finished) return;
    if (this.bytes + chunk.length > this.#limits.valueBytes) {
      this.#fail('too_large');
    } else if (!this.#limits.budget.fits(chunk.length, this.#limits.shard)) {
      this.#fail('overloaded');
    } else if (!this.#finished) {
      // `fits` may have evicted this upload, hence the second check.
      this.#append(chunk);
    }
  }

  #append(chunk: Buffer): void {
    this.#limits.budget.acquire(chunk.length, this.#limits.shard);
    this.bytes += chunk.length;
    this.#chunks.push(chunk);
    if (this.#chunks.length - this.#joined === CHUNKS_MAX) {
      this.#chunks.push(Buffer.concat(this.#chunks.splice(this.#joined)));
      this.#joined++;
    }
    if (this.bytes === this.#declaredBytes) this.#finishWhole();
    else if (this.bytes >= this.#nextProgressBytes) this.#recordProgress();
  }

  #recordProgress(): void {
    this.#nextProgressBytes = this.bytes + PROGRESS_BYTES;
    this.lastProgressMs = performance.now();
    this.#limits.budget.recordProgress(this);
  }

  evict(): void {
    this.#fail('stalled');
  }

  #finishWhole(): void {
    if (this.#finished) return;
    this.#finished = true;
    this.#limits.budget.untrack(this);
    const body = this.#chunks.length === 1 ? this.#chunks[0]! : Buffer.concat(this.#chunks, this.bytes);
    this.#chunks.length = 0;
    this.#done({ kind: 'whole', body });
  }

  #fail(kind: 'too_large' | 'overloaded' | 'stalled' | 'aborted'): void {
    if (this.#finished) return;
    this.#finished = true;
    this.#limits.budget.untrack(this);
    this.#chunks.length = 0;
    this.#limits.budget.release(this.bytes, this.#limits.shard);
    this.#done({ kind });
  }
}
