/**
 * Reads the body of one PUT into one buffer, under two bounds: of a value, and of all bodies in flight together. The bytes
 * stay counted until the request is answered, for as long the log holds them. Where there is no room for more, bodies that hardly
 * come any further give way.
 *
 * Once `Content-Length` bytes are here the body is whole, a turn of the event loop before the stream says so.
 */
import type { IncomingMessage } from 'node:http';
import { EMPTY_BODY } from './keys/request.js';

/**
 * A body that has brought less than `STEP_BYTES` for so long gives way to others where there is no room: a few dozen clients that have gone
 * without a word, or send next to nothing, would have all writes of this node refused until `requestTimeout`.
 */
export const STALLED_MS = 5_000;
export const STEP_BYTES = 16_384;

/** Whose bodies they are; null: there is only one, or it does not matter. */
export type Shard = number | null;

/** A body of which a part is here. */
interface Arriving {
  /** `performance.now()` of when it last came a step further. */
  readonly stepMs: number;
  readonly shard: Shard;
  /** What is here. */
  readonly bytes: number;
  giveWay(): void;
}

/**
 * Bytes of bodies in flight, against a limit. Of several shards each may take as much as is left free, as in the router's `Admission`, but from the
 * first byte on: many large writes for a shard that answers nothing, sent again and again, must leave room to those of others (F44).
 */
export class BodyBudget {
  readonly limitBytes: number;
  #inflightBytes = 0;
  readonly #byShard = new Map<Shard, number>();
  /** The one whose last step is longest ago comes first. Only of bodies that come in several pieces. */
  readonly #arriving = new Set<Arriving>();

  constructor(limitBytes: number) {
    this.limitBytes = limitBytes;
  }

  get inflight_bytes(): number {
    return this.#inflightBytes;
  }

  /** Whether there is room for so many bytes, if need be of bodies that have stalled. */
  fits(bytes: number, shard: Shard): boolean {
    const missingBytes = this.#takenBy(shard) + bytes - (this.limitBytes - this.#inflightBytes);
    if (missingBytes <= 0) return true;
    const stalled = this.#stalledFor(missingBytes, shard);
    for (const body of stalled) body.giveWay();
    return stalled.length > 0;
  }

  #takenBy(shard: Shard): number {
    return shard === null ? 0 : (this.#byShard.get(shard) ?? 0);
  }

  /**
   * Bodies that make enough room together, or none: no client is to lose what it has sent for a write that is refused all the same.
   * Nor for one of a shard that holds more than its own: that one is short of room by its own fault.
   */
  #stalledFor(missingBytes: number, shard: Shard): Arriving[] {
    const stalled: Arriving[] = [];
    const latestMs = performance.now() - STALLED_MS;
    let leftBytes = missingBytes;
    for (const body of this.#arriving) {
      if (body.stepMs > latestMs) break;
      if (body.shard !== null && this.#takenBy(body.shard) < this.#takenBy(shard)) continue;
      stalled.push(body);
      // One of the same shard also counts no more for what that has taken.
      leftBytes -= shard !== null && body.shard === shard ? 2 * body.bytes : body.bytes;
      if (leftBytes <= 0) return stalled;
    }
    return [];
  }

  /** It has come a step further, and is not whole yet. */
  stepped(body: Arriving): void {
    this.#arriving.delete(body);
    this.#arriving.add(body);
  }

  /** It is whole, or never will be. */
  ended(body: Arriving): void {
    this.#arriving.delete(body);
  }

  take(bytes: number, shard: Shard): void {
    this.#inflightBytes += bytes;
    if (shard !== null) this.#byShard.set(shard, (this.#byShard.get(shard) ?? 0) + bytes);
  }

  give(bytes: number, shard: Shard): void {
    this.take(-bytes, shard);
    if (this.#inflightBytes < 0) throw new Error('invariant: more body bytes given back than taken');
  }
}

/** A piece costs some 400 bytes of memory, however few it brings: so many are put together. */
const PIECES_MAX = 1_024;

export type IntakeResult =
  | { readonly kind: 'whole'; readonly body: Buffer }
  | { readonly kind: 'too_large' }
  | { readonly kind: 'overloaded' }
  /** It came so slowly that its room was given to others. */
  | { readonly kind: 'stalled' }
  /** The client went away before the body was whole: there is nobody to answer. */
  | { readonly kind: 'aborted' };

export interface IntakeLimits {
  readonly valueBytes: number;
  readonly budget: BodyBudget;
  readonly shard: Shard;
}

/** `Content-Length`, or null where the length is not declared (chunked). Node's parser has refused malformed ones. */
export function declaredLength(req: IncomingMessage): number | null {
  const declared = req.headers['content-length'];
  if (declared !== undefined) return Number(declared);
  return req.headers['transfer-encoding'] === undefined ? 0 : null;
}

/** The client waits for `100 Continue` before it sends the body. HTTP/1.0 knows no such thing; other expectations are refused before. */
export function expectsContinue(req: IncomingMessage): boolean {
  return req.headers.expect !== undefined && req.httpVersion === '1.1';
}

/**
 * Calls `done` exactly once. With `whole`, the body's bytes are taken from the budget and the caller gives them back; with
 * any other result nothing stays taken.
 */
export function takeBody(
  req: IncomingMessage,
  declaredBytes: number | null,
  limits: IntakeLimits,
  done: (result: IntakeResult) => void,
): void {
  if (declaredBytes === 0) {
    done({ kind: 'whole', body: EMPTY_BODY });
    return;
  }
  new BodyIntake(req, declaredBytes, limits, done).listen();
}

class BodyIntake implements Arriving {
  readonly #req: IncomingMessage;
  readonly #declaredBytes: number | null;
  readonly #limits: IntakeLimits;
  readonly #done: (result: IntakeResult) => void;
  readonly #chunks: Buffer[] = [];
  /** The first of `#chunks`: each was put together of `PIECES_MAX`. */
  #joined = 0;
  bytes = 0;
  /** So many bytes make the next step. */
  #nextStepBytes = 0;
  #finished = false;
  stepMs = 0;

  constructor(
    req: IncomingMessage,
    declaredBytes: number | null,
    limits: IntakeLimits,
    done: (result: IntakeResult) => void,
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
    // The last chunk of a body without a declared length is known by the end only.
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
      // It may have been this one that has just given way.
      this.#keep(chunk);
    }
  }

  #keep(chunk: Buffer): void {
    this.#limits.budget.take(chunk.length, this.#limits.shard);
    this.bytes += chunk.length;
    this.#chunks.push(chunk);
    if (this.#chunks.length - this.#joined === PIECES_MAX) {
      this.#chunks.push(Buffer.concat(this.#chunks.splice(this.#joined)));
      this.#joined++;
    }
    if (this.bytes === this.#declaredBytes) this.#finishWhole();
    else if (this.bytes >= this.#nextStepBytes) this.#step();
  }

  #step(): void {
    this.#nextStepBytes = this.bytes + STEP_BYTES;
    this.stepMs = performance.now();
    this.#limits.budget.stepped(this);
  }

  giveWay(): void {
    this.#fail('stalled');
  }

  #finishWhole(): void {
    if (this.#finished) return;
    this.#finished = true;
    this.#limits.budget.ended(this);
    const body = this.#chunks.length === 1 ? this.#chunks[0]! : Buffer.concat(this.#chunks, this.bytes);
    this.#chunks.length = 0;
    this.#done({ kind: 'whole', body });
  }

  #fail(kind: 'too_large' | 'overloaded' | 'stalled' | 'aborted'): void {
    if (this.#finished) return;
    this.#finished = true;
    this.#limits.budget.ended(this);
    this.#chunks.length = 0;
    this.#limits.budget.give(this.bytes, this.#limits.shard);
    this.#done({ kind });
  }
}
