/**
 * Passes a connection's input to the HTTP parser of Node.js, one request at a time and only in its client's turn.
 *
 * Left to itself, the parser turns everything that has arrived into objects: a single read can hold 3,500 pipelined
 * requests, which take 5 MiB and 30 ms. Node.js would also run them concurrently, and order only their responses, so
 * that a read could miss the write sent before it (RFC 9112 section 9.3.2).
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { type Reservation, UNCOUNTED_BYTES } from '../../../api/allowance.js';
import { Claim, STALLED_MS } from '../../admission/byte-pool.js';
import { type Client, RequestClaim } from '../../admission/clients.js';
import { IDLE_MS } from '../../admission/connection-limit.js';
import type { ServerSocket } from '../../admission/server-socket.js';
import { declaredLength } from './body-reader.js';

/** Ends both the headers and a chunked body, so a slice that stops there never reaches into the next request. */
const BLANK_LINE = Buffer.from('\r\n\r\n');
/** Bounds the time of one step, such as for a body of one-byte chunks. */
const SLICE_BYTES = 4_096;
/** The parser's own limit leaves out separators and empty lines. */
const HEAD_BYTES_MAX = 65_536;
/** The memory that the shortest headers take once they are parsed, per byte. */
const HEAD_EXPANSION = 12;
/** What a paused socket may have read already. */
const PAUSED_BYTES = 96 * 1024;
/** The typical cost of a request after it has been parsed. */
const REQUEST_MS = 0.03;
/** Limits on discarding input before a connection is closed. */
const LINGER_MS = 5_000;
const LINGER_BYTES = 16 * 1_048_576;

const connections = new WeakMap<Duplex, Connection>();

/** Returns undefined during a TLS handshake. */
export const connectionOf = (socket: Duplex): Connection | undefined => connections.get(socket);

/** Returns the claim of the request, which must be the latest one of its connection. */
export const claimOf = (req: IncomingMessage): RequestClaim => connections.get(req.socket)!.claim;

export class Connection {
  /** That of the latest request. It is the previous client's until the request has been authenticated. */
  claim: RequestClaim;
  /** The start of the request being parsed, if its headers take more than one slice. */
  longHead: Buffer | undefined;
  readonly #socket: Socket;
  readonly #parse: (bytes: Buffer) => void;
  readonly #parseEnd: () => void;
  #response: ServerResponse | null = null;
  /** What remains of a body with a declared length. */
  #bodyBytes = 0;
  /** Of the request whose headers are incomplete. */
  #headBytes = 0;
  /** True if the last slice may have ended within a blank line. */
  #isLineOpen = false;
  /** Input that the parser has not been given yet. The socket is paused if more arrives meanwhile. */
  #unparsed: Buffer | null = null;
  #input: { readonly claim: Claim; readonly reservation: Reservation } | null = null;
  #isStopped = false;
  #hasHadToken = false;

  /** Must be called right after the HTTP server has added its listeners to the socket. */
  constructor(socket: Socket, client: Client) {
    this.#socket = socket;
    this.claim = new RequestClaim(client);
    client.connections++;
    this.#parse = takeListener(socket, 'data');
    this.#parseEnd = takeListener(socket, 'end');
    // Node.js resumes the socket after each request. While input is postponed, that would add a read to its buffer each time.
    socket.resume = () => (this.#unparsed === null ? Socket.prototype.resume.call(socket) : socket);
    socket.destroySoon = () => this.#closeAfterResponse();
    socket.on('data', (chunk: Buffer) => this.#onData(chunk));
    socket.on('end', () => this.#onEnd());
    socket.once('close', () => {
      this.claim.share.connections--;
      this.#holdInput(0);
    });
    connections.set(socket, this);
  }

  /** True if input has arrived that the parser has not seen. */
  get hasUnparsedInput(): boolean {
    return this.#unparsed !== null;
  }

  /** Call for each request. Returns false if the request must be ignored. */
  begin(req: IncomingMessage, res: ServerResponse): boolean {
    if (res.socket === null) {
      // The previous request is unanswered, so it has ended without a blank line. Older parsers tolerate that.
      this.#socket.destroy();
      return false;
    }
    this.#response = res;
    this.claim = new RequestClaim(this.claim.share);
    this.#bodyBytes = declaredLength(req) ?? 0;
    this.#headBytes = 0;
    this.longHead = undefined;
    return true;
  }

  /** Gives the latest request, and the input that follows it, to a client. */
  assign(client: Client, hasToken: boolean): RequestClaim {
    if (client !== this.claim.share && !this.#socket.destroyed) {
      this.claim.share.connections--;
      client.connections++;
      this.claim = new RequestClaim(client);
    }
    this.#hasHadToken ||= hasToken;
    client.turns.spend(REQUEST_MS);
    return this.claim;
  }

  /** Discards all further input. Call once the parser has failed, or has given up the socket. */
  stop(): void {
    this.#isStopped = true;
  }

  #onData(chunk: Buffer): void {
    if (this.#unparsed !== null) {
      this.#socket.pause().unshift(chunk);
      if (this.#awaitsResponse) this.#holdInput(PAUSED_BYTES);
      return;
    }
    const nowMs = performance.now();
    if (this.claim.share.turns.tryBegin(nowMs)) this.#feed(chunk, nowMs);
    else this.#postpone(chunk);
  }

  /**
   * Node.js calls this after a response with `Connection: close`. Closing with unread input makes the kernel send a reset
   * and drop the responses that it still holds (RFC 9112 section 9.6), so pipelined input is discarded first.
   */
  #closeAfterResponse(): void {
    const socket = this.#socket;
    if (this.#unparsed === null || !this.#hasHadToken) return Socket.prototype.destroySoon.call(socket);
    const maxBytes = socket.bytesRead + LINGER_BYTES;
    const timer = setTimeout(() => socket.destroy(), LINGER_MS).unref();
    socket.once('close', () => clearTimeout(timer));
    socket.on('data', () => socket.bytesRead > maxBytes && socket.destroy());
    // `#proceed` follows, and resumes the socket.
    socket.end();
  }

  #onEnd(): void {
    if (this.#unparsed === null && !this.#socket.destroyed) this.#parseEnd();
  }

  /** Returns false if it has postponed a part of the chunk. */
  #feed(chunk: Buffer, beginMs: number): boolean {
    const socket = this.#socket;
    const { turns } = this.claim.share;
    let startMs = beginMs;
    // The parser of a closed socket may already belong to another one.
    for (let at = 0; at < chunk.length && !this.#isStopped && socket.writable; ) {
      if (this.#awaitsResponse || (at > 0 && this.#bodyBytes === 0 && !turns.hasTime)) {
        this.#postpone(chunk.subarray(at));
        return false;
      }
      const end = this.#nextSlice(chunk, at);
      this.#parse(end - at === chunk.length ? chunk : chunk.subarray(at, end));
      at = end;
      const nowMs = performance.now();
      turns.spend(nowMs - startMs);
      startMs = nowMs;
    }
    if (this.#headBytes > HEAD_BYTES_MAX) socket.destroy();
    else this.#holdInput(HEAD_EXPANSION * this.#headBytes);
    return true;
  }

  /** True if the latest request is complete, and its response is not. */
  get #awaitsResponse(): boolean {
    const response = this.#response;
    return response !== null && response.socket !== null && response.req.complete;
  }

  /** Returns the end of the slice that begins at `at`, and counts it as parsed. */
  #nextSlice(chunk: Buffer, at: number): number {
    if (this.#bodyBytes > 0) {
      const bytes = Math.min(this.#bodyBytes, chunk.length - at);
      this.#bodyBytes -= bytes;
      return at + bytes;
    }
    let end = at + 1;
    if (this.#isLineOpen) {
      // The search below would miss the rest of it, so line breaks go singly.
      this.#isLineOpen = isLineBreak(chunk[at]!);
    } else {
      const found = chunk.indexOf(BLANK_LINE, at);
      end = Math.min(found < 0 ? chunk.length : found + BLANK_LINE.length, at + SLICE_BYTES);
      this.#isLineOpen = (found < 0 || end !== found + BLANK_LINE.length) && isLineBreak(chunk[end - 1]!);
    }
    if (this.#response?.req.complete === false) return end;
    if (this.#headBytes === 0 && end - at === SLICE_BYTES) this.longHead = chunk.subarray(at);
    this.#headBytes += end - at;
    return end;
  }

  /** This is common under TLS, where a client's next request can arrive before the last write is reported as done. */
  #postpone(input: Buffer): void {
    this.#unparsed = input;
    if (!this.#awaitsResponse) return this.claim.share.turns.wait(this.#proceed);
    if (input.length > SLICE_BYTES) this.#holdInput(PAUSED_BYTES);
    this.#response!.on('close', this.#afterResponse);
  }

  readonly #afterResponse = (): void => {
    const { turns } = this.claim.share;
    if (turns.tryBegin(performance.now())) this.#proceed();
    else turns.wait(this.#proceed);
  };

  readonly #proceed = (): void => {
    const socket = this.#socket;
    if (!this.#feed(this.#unparsed!, performance.now())) return;
    this.#unparsed = null;
    const req = this.#response?.req;
    // If the body's reader is behind, it resumes the socket when it has caught up.
    if (socket.readableEnded) this.#onEnd();
    else if (req?.complete !== false || req.readableLength < req.readableHighWaterMark) socket.resume();
  };

  #holdInput(bytes: number): void {
    const { share } = this.claim;
    if (this.#input !== null && (bytes <= UNCOUNTED_BYTES || this.#input.claim.share !== share)) {
      this.#input.claim.release();
      this.#input = null;
    }
    if (bytes <= UNCOUNTED_BYTES || this.#socket.destroyed) return;
    if (this.#input === null) {
      const claim = new Claim(share);
      claim.evict = () => this.#socket.destroy();
      this.#input = { claim, reservation: claim.reservation('input') };
    }
    this.#input.reservation.set(bytes);
  }
}

const isLineBreak = (byte: number): boolean => byte === 0x0d || byte === 0x0a;

/** Removes the listener that was added last, and returns it. */
function takeListener(socket: Socket, event: 'data' | 'end'): (bytes?: Buffer) => void {
  const listener = socket.listeners(event).at(-1) as (bytes?: Buffer) => void;
  socket.off(event, listener);
  return listener;
}

/** True if the node is waiting for the client. A request being executed, or a stream that is read, is in use at any age. */
export function isUnused(socket: ServerSocket, requestMs: number, nowMs: number): boolean {
  const { _httpMessage: response, readableEnded } = socket;
  // A client that abandons a long poll leaves a half-closed connection behind.
  if (!response || readableEnded) return nowMs - requestMs >= IDLE_MS;
  const sinceMs =
    !response.req.complete || response.writableEnded ? requestMs : connectionOf(socket)!.claim.blockedSinceMs;
  return nowMs - sinceMs >= STALLED_MS;
}
