/**
 * Reads a request body into one buffer, and reserves the memory that it needs until the request ends. A body that
 * must wait for memory is left in the kernel's buffers.
 *
 * A body completes as soon as `Content-Length` bytes have arrived, one event loop iteration before the `end` event.
 */
import type { IncomingMessage } from 'node:http';
import type { ApiError } from '../../../api/index.ts';
import { UNCOUNTED_BYTES } from '../../../api/limits/allowance.ts';
import { MAX_BATCH_OPS } from '../../../api/limits/cluster-limits.ts';
import type { Claim, PoolReservation } from '../../admission/byte-pool.ts';
import { EMPTY_BODY } from './response.ts';

/** An upload has made progress when this much more has arrived. */
const PROGRESS_BYTES = 16_384;
/** Each chunk costs about 400 bytes of overhead, so every run of this many is concatenated. */
const MAX_CHUNKS = 64;
/** The size assumed for a chunked body until it turns out to be larger. */
const CHUNKED_BYTES = 1_048_576;
/** The memory of an operation in flight, and the length of the shortest one in JSON. */
const OPERATION_BYTES = 2_048;
const OPERATION_CHARS = 22;

const STALLED: ApiError = {
  code: 'overloaded',
  detail: 'upload aborted: request body stalled while other requests needed its memory; retry',
};

type BodyResult =
  | { readonly kind: 'whole'; readonly body: Buffer; readonly waitedMs: number }
  | { readonly kind: 'too_large' }
  /** It got no memory, or has stalled and was ended to free its memory for other requests. */
  | { readonly kind: 'overloaded' | 'stalled'; readonly error: ApiError }
  /** The client disconnected; no response can be sent. */
  | { readonly kind: 'aborted' };

interface BodyOptions {
  readonly maxBytes: number;
  readonly isJson: boolean;
  readonly claim: Claim;
  /** Called only for a body that is large enough to count. */
  readonly category: () => string;
  /** How long the body may wait for memory. */
  readonly maxWaitMs: number;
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

/** Reads the body and calls `done` exactly once. */
export function readBody(
  req: IncomingMessage,
  declaredBytes: number | null,
  options: BodyOptions,
  done: (result: BodyResult) => void,
): void {
  if (declaredBytes === 0) done({ kind: 'whole', body: EMPTY_BODY, waitedMs: 0 });
  else new BodyReader(req, declaredBytes, options, done).listen();
}

/** Returns an upper bound on the operations in a JSON body, each of which is an object. */
function countOperations(body: Buffer): number {
  const max = operationsIn(body.length);
  let count = 0;
  for (let at = body.indexOf(0x7b); at >= 0 && count < max; at = body.indexOf(0x7b, at + 1)) count++;
  return count;
}

const operationsIn = (bytes: number): number => Math.min(MAX_BATCH_OPS, Math.ceil(bytes / OPERATION_CHARS));

class BodyReader {
  readonly #req: IncomingMessage;
  readonly #declaredBytes: number | null;
  readonly #options: BodyOptions;
  readonly #done: (result: BodyResult) => void;
  readonly #chunks: Buffer[] = [];
  /** Number of leading `#chunks` that are already concatenated runs. */
  #joined = 0;
  #bytes = 0;
  /** The size at which progress is next recorded. */
  #nextProgressBytes = 0;
  /** The size that the body may reach without more memory. */
  #reservedBytes = UNCOUNTED_BYTES;
  #reservation: PoolReservation | null = null;
  #waitedMs = 0;
  #state: 'reading' | 'waiting' | 'whole' | 'done' = 'reading';
  #hasEnded = false;

  constructor(
    req: IncomingMessage,
    declaredBytes: number | null,
    options: BodyOptions,
    done: (result: BodyResult) => void,
  ) {
    this.#req = req;
    this.#declaredBytes = declaredBytes;
    this.#options = options;
    this.#done = done;
  }

  listen(): void {
    this.#req.on('data', (chunk: Buffer) => this.#onChunk(chunk));
    // A small body arrives before the stream starts to read. Node.js would then take it for unread, and discard it
    // after the response.
    this.#req.read(0);
    if (this.#declaredBytes === null) {
      this.#req.on('end', () => {
        this.#hasEnded = true;
        if (this.#state === 'reading') this.#finishWhole();
      });
    }
    this.#req.on('close', () => {
      if (!this.#hasEnded && this.#state !== 'whole') this.#fail('aborted');
    });
  }

  /** Estimates a body's memory: the body, its copy in a command, and for JSON the parsed strings and operations. */
  #memoryFor(bytes: number, operations = operationsIn(bytes)): number {
    return this.#options.isJson ? 3 * bytes + operations * OPERATION_BYTES : 2 * bytes;
  }

  #onChunk(chunk: Buffer): void {
    if (this.#state === 'done') return;
    this.#bytes += chunk.length;
    if (this.#bytes > this.#options.maxBytes) return this.#fail('too_large');
    this.#chunks.push(chunk);
    if (this.#chunks.length - this.#joined === MAX_CHUNKS) {
      this.#chunks.push(Buffer.concat(this.#chunks.splice(this.#joined)));
      this.#joined++;
    }
    if (this.#bytes === this.#declaredBytes) this.#finishWhole();
    else if (this.#bytes > this.#reservedBytes) this.#reserveRest();
    else if (this.#bytes >= this.#nextProgressBytes) this.#recordProgress();
  }

  /**
   * Reserves memory for the whole body once its first part has arrived. Reserving on `Content-Length` alone would let a
   * client take memory by sending only headers.
   */
  #reserveRest(): void {
    this.#reservedBytes =
      this.#declaredBytes ?? Math.min(this.#options.maxBytes, Math.max(CHUNKED_BYTES, 2 * this.#bytes));
    const memoryBytes = this.#memoryFor(this.#reservedBytes);
    if (this.#reservation !== null) {
      if (!this.#reservation.trySet(memoryBytes)) this.#fail('overloaded');
      return;
    }
    this.#state = 'waiting';
    this.#req.pause();
    this.#reserve(memoryBytes, () => {
      this.#state = 'reading';
      this.#options.claim.evict = () => this.#fail('stalled');
      this.#recordProgress();
      if (this.#hasEnded) this.#finishWhole();
      else this.#req.resume();
    });
  }

  #reserve(memoryBytes: number, proceed: () => void): void {
    const { claim, category, maxWaitMs } = this.#options;
    const startMs = performance.now();
    this.#reservation = claim.reservation(category());
    this.#reservation.whenReserved(memoryBytes, maxWaitMs, (granted) => {
      this.#waitedMs = performance.now() - startMs;
      if (!granted) this.#fail('overloaded');
      else if (this.#state !== 'done') proceed();
    });
  }

  #recordProgress(): void {
    this.#nextProgressBytes = this.#bytes + PROGRESS_BYTES;
    if (this.#reservation !== null) this.#options.claim.blockedSinceMs = performance.now();
  }

  #finishWhole(): void {
    this.#state = 'whole';
    const { claim, isJson } = this.#options;
    const body = this.#chunks.length === 1 ? this.#chunks[0]! : Buffer.concat(this.#chunks, this.#bytes);
    this.#chunks.length = 0;
    const memoryBytes = this.#memoryFor(body.length, isJson ? countOperations(body) : 0);
    const finish = (): void => {
      this.#state = 'done';
      this.#done({ kind: 'whole', body, waitedMs: this.#waitedMs });
    };
    if (this.#reservation !== null) {
      claim.evict = null;
      claim.blockedSinceMs = Number.POSITIVE_INFINITY;
      this.#reservation.set(memoryBytes);
      claim.share.turns.run(finish);
    } else if (memoryBytes > UNCOUNTED_BYTES) {
      this.#reserve(memoryBytes, finish);
    } else {
      finish();
    }
  }

  #fail(kind: 'too_large' | 'overloaded' | 'stalled' | 'aborted'): void {
    if (this.#state === 'done') return;
    this.#state = 'done';
    this.#chunks.length = 0;
    this.#options.claim.release();
    this.#req.resume();
    if (kind === 'too_large' || kind === 'aborted') this.#done({ kind });
    else this.#done({ kind, error: kind === 'stalled' ? STALLED : this.#reservation!.rejection });
  }
}
