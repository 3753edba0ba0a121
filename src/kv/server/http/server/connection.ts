/**
 * Passes a connection's input to the HTTP parser of Node.js, one request at a time and only in its client's turn.
 *
 * Left to itself, the parser turns everything that has arrived into objects: a single read can contain 3,500 pipelined
 * requests, which take 5 MiB and 30 ms. Node.js would also run them concurrently, and order only their responses, so
 * that a read could miss the write sent before it (RFC 9112 section 9.3.2).
 *
 *   socket ──► #parse ──► parser ──► begin ──► assign ──► response
 *               │  ▲
 *               ▼  │ after the previous response, when the client has time
 *             #backlog
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { closeAfter, type HttpParser, isConnected, takeHttpParser } from '../../../../node-internals.ts';
import { UNCOUNTED_BYTES } from '../../../api/limits/allowance.ts';
import { Claim, type PoolReservation, STALLED_MS } from '../../admission/byte-pool.ts';
import { type Client, RequestClaim } from '../../admission/clients.ts';
import { IDLE_MS } from '../../admission/connection-limit.ts';
import type { PauseGuard } from '../../admission/pause-guard.ts';
import { declaredLength } from './body-reader.ts';
import { RequestSlicer, SLICE_BYTES } from './request-slicer.ts';

/**
 * How long a request may go on after its client's input has ended. A client that has gone looks the same as one that
 * has closed only its sending side (`nc -N`) and still expects responses.
 */
export const HALF_CLOSE_GRACE_MS = 500;
/** Limits the head: the request line and headers. The parser's own limit does not count separators and empty lines. */
const MAX_HEAD_BYTES = 65_536;
/** Parsed headers take up to this many times the memory of their text. */
const HEAD_EXPANSION = 12;
/** The memory charged for a large backlog, including what the socket reads ahead while it is paused. */
const BACKLOG_BYTES = 96 * 1024;
/** The time charged for a request's callbacks, which are not measured. */
const REQUEST_MS = 0.03;
/** Limits on discarding input before a connection is closed. */
const LINGER_MS = 5_000;
const LINGER_BYTES = 16 * 1_048_576;

const connections = new WeakMap<Socket, Connection>();

/** Returns undefined during a TLS handshake. */
export const connectionOf = (socket: Socket): Connection | undefined => connections.get(socket);

/** Returns the claim of the request, which must be the latest one of its connection. */
export const claimOf = (req: IncomingMessage): RequestClaim => connections.get(req.socket)!.claim;

/** True if the request's connection is closed or its grace period is over. A paused socket does not report a reset. */
export const isClientGone = ({ socket }: IncomingMessage): boolean =>
  socket.destroyed || connections.get(socket)!.hasGraceExpired || (socket.isPaused() && !isConnected(socket));

export class Connection {
  /** The memory of the latest request. Until `assign`, it is charged to the client that last used this connection. */
  claim: RequestClaim;
  /** The start of a head that takes several slices, for error messages. A parser error has only the last slice. */
  longHead: Buffer | undefined;
  /** True once the latest request has outlasted `HALF_CLOSE_GRACE_MS`. */
  hasGraceExpired = false;
  /** The result of `PauseGuard.pausedMs` for the input that is being parsed. */
  pausedMs = 0;
  readonly #pauses: PauseGuard;
  readonly #socket: Socket;
  readonly #parser: HttpParser;
  readonly #slicer = new RequestSlicer();
  #latestResponse: ServerResponse | null = null;
  /** How much of an incomplete head has been parsed. */
  #headBytes = 0;
  /** Input that waits to be parsed. While there is any, one call of `#parseBacklog` is scheduled or running. */
  #backlog: Buffer | null = null;
  /** The memory of the backlog or of an incomplete head, which belong to no request yet. */
  #inputMemory: PoolReservation | null = null;
  /** Set if the latest request is a long wait. */
  #endLongWait: (() => void) | null = null;
  #isStopped = false;
  #wasAuthenticated = false;

  /** Must be called right after the HTTP server has added its listeners to the socket. */
  constructor(socket: Socket, client: Client, pauses: PauseGuard) {
    this.#pauses = pauses;
    this.#socket = socket;
    this.claim = new RequestClaim(client);
    client.connections++;
    this.#parser = takeHttpParser(socket, {
      onData: (chunk) => this.#onData(chunk),
      // Otherwise the socket would buffer one more read for each pipelined request, without bound.
      mayResume: () => this.#backlog === null,
      deferClose: () => this.#linger(),
    });
    socket.on('end', () => {
      this.#startGrace();
      this.#endIfDrained();
    });
    socket.once('close', () => {
      this.claim.share.connections--;
      this.#chargeInput(0);
    });
    connections.set(socket, this);
  }

  /** The response that is being prepared or sent. Node.js detaches a response from its socket once it has been sent. */
  get pendingResponse(): ServerResponse | null {
    return this.#latestResponse?.socket ? this.#latestResponse : null;
  }

  /** True if the connection is open, and no part of a request or a response is in progress. */
  get isIdle(): boolean {
    return this.pendingResponse === null && this.#backlog === null && this.#headBytes === 0 && this.#socket.writable;
  }

  get hasBacklog(): boolean {
    return this.#backlog !== null;
  }

  /** Call when the parser emits a request. Returns false if the request must be ignored. */
  begin(req: IncomingMessage, res: ServerResponse): boolean {
    if (this.pendingResponse !== null) {
      // One slice contained two requests, so the first lacked a proper blank line. Older parsers tolerate that.
      this.#socket.destroy();
      return false;
    }
    this.#latestResponse = res;
    this.claim = new RequestClaim(this.claim.share);
    this.#slicer.bodyBytes = declaredLength(req) ?? 0;
    this.#headBytes = 0;
    this.longHead = undefined;
    this.hasGraceExpired = false;
    this.#endLongWait = null;
    if (this.#socket.readableEnded) this.#startGrace();
    return true;
  }

  /**
   * Call if the latest request can outlast a request timeout, as lock waits and watches do. While pipelined input keeps
   * the socket paused, a disconnect is invisible. Such a request then gets only the grace period, or a client that has
   * long gone could acquire a lock. `end` is called when the grace period is over.
   */
  beginLongWait(end = (): void => {}): void {
    this.#endLongWait = end;
    if (this.#socket.isPaused()) this.#startGrace();
  }

  /** Call after authentication. Charges the latest request, and the input that follows it, to `client`. */
  assign(client: Client, isAuthenticated: boolean): RequestClaim {
    if (client !== this.claim.share && !this.#socket.destroyed) {
      this.claim.share.connections--;
      client.connections++;
      this.claim = new RequestClaim(client);
    }
    this.#wasAuthenticated ||= isAuthenticated;
    client.turns.spend(REQUEST_MS);
    return this.claim;
  }

  /** Discards all further input. Call once the parser has failed, or has given up the socket. */
  stop(): void {
    this.#isStopped = true;
  }

  /** See `ConnectionProtocol`. A request that is being executed, or a stream that is being read, is never unused. */
  isUnused(requestMs: number, nowMs: number): boolean {
    const response = this.pendingResponse;
    if (response === null || this.#socket.readableEnded) return nowMs - requestMs >= IDLE_MS;
    const waitsForClient = !response.req.complete || response.writableEnded;
    return nowMs - (waitsForClient ? requestMs : this.claim.blockedSinceMs) >= STALLED_MS;
  }

  /** True if the latest request has arrived completely, and its response has not been sent completely. */
  get #awaitsResponse(): boolean {
    return this.pendingResponse?.req.complete === true;
  }

  #onData(chunk: Buffer): void {
    if (this.#backlog === null) {
      this.pausedMs = this.#pauses.pausedMs(this.#socket);
      const nowMs = performance.now();
      const rest = this.claim.share.turns.tryBegin(nowMs) ? this.#parse(chunk, nowMs) : chunk;
      if (rest !== null) this.#postpone(rest);
    } else if (this.#backlog.length + chunk.length <= SLICE_BYTES) {
      // A paused socket does not report that its client has gone, so keep reading while the backlog is small.
      this.#backlog = Buffer.concat([this.#backlog, chunk]);
    } else {
      this.#socket.pause().unshift(chunk);
      if (this.#awaitsResponse) this.#chargeInput(BACKLOG_BYTES);
      if (this.#endLongWait !== null) this.#startGrace();
    }
  }

  /** Parses until a request awaits its response or the client's time is used up. Returns the rest of the input. */
  #parse(input: Buffer, nowMs: number): Buffer | null {
    const { turns } = this.claim.share;
    let rest: Buffer | null = input;
    let startMs = nowMs;
    // The parser of a closed socket may already belong to another connection.
    while (rest !== null && !this.#isStopped && this.#socket.writable) {
      // The caller has checked the time for the first slice, and a body of a declared length needs no parsing.
      const hasTime = rest === input || this.#slicer.bodyBytes > 0 || turns.hasTime;
      if (this.#awaitsResponse || !hasTime) return rest;
      rest = this.#parseSlice(rest);
      const endMs = performance.now();
      turns.spend(endMs - startMs);
      startMs = endMs;
    }
    if (this.#headBytes > MAX_HEAD_BYTES) this.#socket.destroy();
    else this.#chargeInput(HEAD_EXPANSION * this.#headBytes);
    return null;
  }

  #parseSlice(input: Buffer): Buffer | null {
    const length = this.#slicer.next(input);
    const isHead = this.#latestResponse?.req.complete ?? true;
    if (isHead) {
      if (this.#headBytes === 0 && length === SLICE_BYTES) this.longHead = input;
      this.#headBytes += length;
    }
    const isAll = length === input.length;
    this.#parser.write(isAll ? input : input.subarray(0, length));
    return isAll ? null : input.subarray(length);
  }

  /** Under TLS this happens even without pipelining: a request can arrive before the last write is reported as done. */
  #postpone(input: Buffer): void {
    this.#backlog = input;
    if (!this.#awaitsResponse) return this.claim.share.turns.wait(this.#parseBacklog);
    if (input.length > SLICE_BYTES) this.#chargeInput(BACKLOG_BYTES);
    this.pendingResponse!.on('close', () => {
      const { turns } = this.claim.share;
      if (turns.tryBegin(performance.now())) this.#parseBacklog();
      else turns.wait(this.#parseBacklog);
    });
  }

  readonly #parseBacklog = (): void => {
    const rest = this.#parse(this.#backlog!, performance.now());
    if (rest !== null) return this.#postpone(rest);
    this.#backlog = null;
    if (this.#socket.readableEnded) return this.#endIfDrained();
    // A request whose body buffer is full has paused the socket, and resumes it when the body is read.
    const req = this.#latestResponse?.req;
    const isBodyBufferFull = req?.complete === false && req.readableLength >= req.readableHighWaterMark;
    if (!isBodyBufferFull) this.#socket.resume();
  };

  /** After the input has ended, closes the connection once every complete request has been answered. */
  #endIfDrained(): void {
    if (this.#backlog !== null || this.#isStopped || this.#socket.destroyed) return;
    if (this.#awaitsResponse) this.pendingResponse!.once('close', () => this.#endIfDrained());
    else this.#parser.end();
  }

  /** A finite response that is already being sent is not affected: writing to a client that has gone fails anyway. */
  #startGrace(): void {
    const response = this.pendingResponse;
    if (response === null) return;
    const timer = setTimeout(() => {
      if (!this.#socket.readableEnded && !this.#socket.isPaused()) return;
      this.hasGraceExpired = true;
      // The requests that are pipelined behind a cancelled one must not start.
      closeAfter(response);
      this.#endLongWait?.();
    }, HALF_CLOSE_GRACE_MS).unref();
    response.once('close', () => clearTimeout(timer));
  }

  /**
   * Closing with unread input makes the kernel send a reset and drop the responses that it has not sent yet (RFC 9112
   * section 9.6). So pipelined input is read and discarded first. Returns false if the socket can be closed at once.
   */
  #linger(): boolean {
    if (this.#backlog === null || !this.#wasAuthenticated) return false;
    const socket = this.#socket;
    const maxBytes = socket.bytesRead + LINGER_BYTES;
    const timer = setTimeout(() => socket.destroy(), LINGER_MS).unref();
    socket.once('close', () => clearTimeout(timer));
    socket.on('data', () => socket.bytesRead > maxBytes && socket.destroy());
    // `#parseBacklog` runs next. It drops the backlog of an ended socket, and resumes reading.
    socket.end();
    return true;
  }

  /** Sets the size of `#inputMemory`, and moves it to the current client. The pool may close the socket to free it. */
  #chargeInput(bytes: number): void {
    const { share } = this.claim;
    const isCounted = bytes > UNCOUNTED_BYTES && !this.#socket.destroyed;
    if (!isCounted || this.#inputMemory?.claim.share !== share) {
      this.#inputMemory?.claim.release();
      this.#inputMemory = null;
    }
    if (!isCounted) return;
    this.#inputMemory ??= new Claim(share).reservation('input');
    this.#inputMemory.claim.evict = () => this.#socket.destroy();
    this.#inputMemory.set(bytes);
  }
}
