/**
 * Joins a socket to its session, within the client's share of the node's time and memory. See docs/design/overload.md.
 *
 * Input is parsed only while no command of the connection is running. Output may queue as far as the budget allows,
 * because many clients send a whole pipeline before they read.
 */

import type { Socket } from 'node:net';
import type { Caller } from '../../api/auth/access.ts';
import { ERRORS } from '../../api/errors.ts';
import type { ApiError } from '../../api/index.ts';
import { UNCOUNTED_BYTES } from '../../api/limits/allowance.ts';
import { MAX_NARROW_TXN_KEYS, REQUEST_TIMEOUT_MS } from '../../api/limits/cluster-limits.ts';
import type { ApiMetrics, RequestLog } from '../../api/telemetry/request-observers.ts';
import type { Tracer } from '../../api/telemetry/tracing.ts';
import { BYTES_PER_MS, Claim, type PoolReservation, STALLED_MS } from '../../server/admission/byte-pool.ts';
import { type ClientGate, TOO_MANY_REQUESTS } from '../../server/admission/client-gate.ts';
import { type Client, RequestClaim } from '../../server/admission/clients.ts';
import { MAX_CLOSING_MS } from '../../server/admission/connection-drain.ts';
import { IDLE_MS } from '../../server/admission/connection-limit.ts';
import { ABANDONED, isAbandoned } from '../../server/admission/pause-guard.ts';
import { keyword } from '../commands/arguments.ts';
import type { Command } from '../commands/definition.ts';
import { requestBytesMax } from '../keyspace/limits.ts';
import {
  type Bytes,
  CommandError,
  type ErrorReply,
  encodeInParts,
  encodePush,
  errorReply,
  isError,
  type Reply,
} from '../protocol/reply.ts';
import {
  ANONYMOUS_PARSER_LIMITS,
  ProtocolError,
  parserLimits,
  type Request,
  RequestParser,
} from '../protocol/request-parser.ts';
import type { ClientAccount } from '../pubsub/feed.ts';
import type { Call } from './block.ts';
import { PIPELINE_GAP_MS, RetryGuard, type RetryGuardOptions } from './retry-guard.ts';
import { ClientSession, type Peer, type SessionServices } from './session.ts';

/** What a paused socket may have read already. */
const PAUSED_BYTES = 160 * 1024;
/** A paused socket stops reading at about this size, and more of the pipeline may then be waiting at the client. */
const BACKLOG_BYTES = 16_384;
/** A smaller request is not discarded for lack of memory. It may be a SELECT or MULTI, on which later commands rely. */
const MIN_DISCARDED_BYTES = 4_096;
/** A request exists as text, as a buffer and as a log entry. */
const INPUT_COPIES = 3;
/** Output is written in slices, so that progress shows, and a long reply is not copied all at once. */
const SLICE_BYTES = 65_536;
/** The typical cost of a command after it has been parsed. */
const COMMAND_MS = 0.015;
/** While parsing, the elapsed time is checked once per this many requests. */
const REQUESTS_PER_CHECK = 64;
/** Closing with unread input makes the kernel drop the last replies, so input is discarded for this long first. */
const LINGER_MS = 1_000;
/** A client that sends nothing for this long after a reply is unlikely to send a command in the next moment. */
const CLIENT_PAUSE_MS = 35;
/** A draining connection that is never between two pipelines starts no more commands after this long. */
const MAX_DRAIN_MS = 1_900;
/** Valkey's limit on a subscriber's unread output. */
const MAX_UNREAD_BYTES = 32 * 1_048_576;
/** How long a subscriber may read nothing while its messages exceed the client's memory. */
const MAX_UNREAD_MS = 250;
/** Commands that reveal an HTTP request. A web page can send one to any port, and its body would run as commands. */
const HTTP_WORDS = new Set(['post', 'host:']);

export const TOO_MANY_CLIENTS: ErrorReply = { error: 'ERR max number of clients reached', code: 'overloaded' };

export const REDIS_OPERATIONS = ['redisRead', 'redisWrite', 'redisAtomic', 'redisOther'] as const;

function operationOf(command: Command | null): (typeof REDIS_OPERATIONS)[number] {
  if (command?.name === 'exec' || (command?.family === 'scripting' && command.serve === undefined))
    return 'redisAtomic';
  if (command?.access === undefined) return 'redisOther';
  return command.access === 'read' ? 'redisRead' : 'redisWrite';
}

export interface ConnectionServices extends SessionServices {
  readonly clock: RetryGuardOptions['clock'];
  readonly gate: ClientGate;
  readonly log: RequestLog;
  readonly metrics: ApiMetrics;
  readonly tracer: Tracer | undefined;
  /** Counts the answered commands by name. */
  readonly commandCounts: Map<string, number>;
}

/** The memory that a connection holds between requests, in one direction. */
class Buffered {
  readonly claim: Claim;
  readonly reservation: PoolReservation;

  constructor(client: Client, category: string, evict: () => void) {
    this.claim = new Claim(client);
    this.claim.evict = evict;
    this.reservation = this.claim.reservation(category);
  }
}

export class Connection implements Peer {
  readonly id: number;
  readonly address: string | undefined;
  readonly #socket: Socket;
  readonly #services: ConnectionServices;
  readonly #nowMs: () => number;
  readonly #parser = new RequestParser();
  readonly #session: ClientSession;
  readonly #retryGuard: RetryGuard;
  #client!: Client;
  #inputMemory!: Buffered;
  #outputMemory!: Buffered;
  /** Encoded replies that the socket has not been given. */
  readonly #output: Bytes[] = [];
  #outputBytes = 0;
  /** Messages that wait for the replies of the running commands, or null if they need not. */
  #heldPushes: Bytes | null = null;
  #hasNewPushes = false;
  /** True while commands run, or while it waits for memory or for its turn. */
  #isBusy = false;
  /** Set while it waits for the client to read. */
  #isBlocked = false;
  /** Nothing more is parsed. */
  #isEnding = false;
  /** Set by `drain`. */
  #draining: { readonly sinceMs: number; needsPause: boolean; pauseTimer?: { cancel(): void } } | null = null;
  /** True if the client has had to wait with sending the current pipeline. */
  #hadBacklog = false;
  /** Input from this monotonic time on begins a new pipeline. */
  #pipelineEndMs = 0;
  #stopChecking: (() => void) | null = null;
  #lastCommand: Command | null = null;
  #lastError: ApiError['code'] | undefined;

  constructor(id: number, socket: Socket, services: ConnectionServices) {
    this.id = id;
    this.address = socket.remoteAddress;
    this.#socket = socket;
    this.#services = services;
    this.#nowMs = services.monotonicMs;
    this.#assign(services.gate.clients.of(null, this.address, false));
    this.#session = new ClientSession(services, this);
    this.#parser.maySplit = this.#session.maySplit;
    this.#retryGuard = new RetryGuard({
      clock: services.clock,
      nowMs: this.#nowMs,
      isIdle: () => this.#isIdle,
      hasUnreachableShard: () => services.kv.unreachableShards().length > 0,
      queue: (bytes) => this.#queue(bytes),
      flush: () => this.#flush(),
    });
    socket.on('data', (chunk: Buffer) => this.#onData(chunk));
    // A client may half-close after sending its commands (`nc -N`) and still expect the replies.
    socket.on('end', () => this.#wake());
    socket.on('drain', () => this.#flush());
    socket.on('error', () => socket.destroy());
    socket.once('close', () => {
      this.#stopChecking?.();
      this.#session.subscriber.clear();
      this.#release();
    });
  }

  /** True if it has been waiting for the client for long. */
  isUnused(requestMs: number, nowMs: number): boolean {
    if (this.#outputBytes > 0) return nowMs - this.#outputMemory.claim.blockedSinceMs >= STALLED_MS;
    return !this.#isBusy && this.#session.subscriber.count === 0 && nowMs - requestMs >= IDLE_MS;
  }

  onCaller(caller: Caller): void {
    const { gate, valueBytes } = this.#services;
    this.#stopChecking?.();
    if (caller.principal === null) this.#parser.limits = ANONYMOUS_PARSER_LIMITS;
    if (caller.principal === null || this.#socket.destroyed) return;
    this.#parser.limits = parserLimits(requestBytesMax(valueBytes));
    this.#assign(gate.clients.of(caller.principal, this.address, false));
    // Close the connection when its token ends. It could otherwise stay open, and subscribed, for days.
    this.#stopChecking = caller.keepChecking(['authenticated'], () => {
      this.end();
      // `end` waits for the replies to be sent, which a client that does not read could delay without limit.
      setTimeout(this.#evict, REQUEST_TIMEOUT_MS + LINGER_MS).unref();
    });
  }

  onAuthenticated(): void {
    if (!this.#admitConnection()) throw new CommandError(TOO_MANY_CLIENTS);
  }

  admit({ command, names }: Call): void {
    if (command.family === 'connection' || command.family === 'server' || command.control !== undefined) return;
    const { clients } = this.#services.gate;
    if (!this.#client.tryCount()) {
      clients.rateLimited++;
      throw new CommandError(errorReply(TOO_MANY_REQUESTS));
    }
    // A command with many keys counts as several requests, as a transaction over HTTP does.
    if (names.length > MAX_NARROW_TXN_KEYS) this.#client.count(Math.floor(names.length / MAX_NARROW_TXN_KEYS));
  }

  reply(reply: Reply, command: Command | null, arrivedMs: number): void {
    const { metrics, commandCounts } = this.#services;
    const code = isError(reply) ? (reply.code ?? 'invalid_argument') : undefined;
    const nowMs = this.#nowMs();
    metrics.recordRequest(operationOf(command), code ? ERRORS[code].status : 200, nowMs - arrivedMs);
    if (command !== null) commandCounts.set(command.name, (commandCounts.get(command.name) ?? 0) + 1);
    this.#lastCommand = command ?? this.#lastCommand;
    this.#lastError = code ?? this.#lastError;
    const parts = encodeInParts(reply, this.#session.protocol);
    if (parts.length > 1 || parts[0]!.length > UNCOUNTED_BYTES) this.#client.turns.spend(this.#nowMs() - nowMs);
    for (const bytes of parts) this.#retryGuard.send(bytes, reply, command);
  }

  push(message: { readonly push: readonly Bytes[] }): boolean {
    if (this.#isEnding || !this.#socket.writable) return false;
    // The pool charges one reservation at most a quarter of its size, so output beyond that would go unaccounted.
    const bytesMax = Math.min(MAX_UNREAD_BYTES, this.#client.pool.limitBytes / 4);
    if (this.#unsentBytes > bytesMax) return this.#closeAsSlow();
    for (const bytes of encodePush(message.push, this.#session.protocol)) {
      if (this.#heldPushes === null) this.#queue(bytes);
      else this.#heldPushes += bytes;
    }
    // The messages that arrive together share a write.
    if (!this.#hasNewPushes) queueMicrotask(this.#onNewPushes);
    this.#hasNewPushes = true;
    return true;
  }

  holdPushes(isHeld: boolean): void {
    if (this.#heldPushes) this.#queue(this.#heldPushes);
    this.#heldPushes = isHeld ? '' : null;
  }

  /** Writing a large message to thousands of subscribers takes seconds, so it is spread over turns. */
  readonly #onNewPushes = (): void =>
    this.#outputBytes > UNCOUNTED_BYTES && this.#services.gate.clients.scheduler.isTurnOver
      ? this.#client.turns.run(this.#flushPushes)
      : this.#flushPushes();

  /** Publishers do not wait for a subscriber, so its output cannot be limited by pausing its input. */
  readonly #flushPushes = (): void => {
    this.#hasNewPushes = false;
    this.#flush();
    const blockedMs = this.#nowMs() - this.#outputMemory.claim.blockedSinceMs;
    if (this.#isBlocked && blockedMs > MAX_UNREAD_MS && this.#socket.writable) this.#closeAsSlow();
  };

  #closeAsSlow(): false {
    this.#services.hub.counts.slowSubscribers++;
    this.#socket.destroy();
    return false;
  }

  get #unsentBytes(): number {
    const socket = this.#socket;
    const heldBytes = this.#retryGuard.bytes + (this.#heldPushes?.length ?? 0);
    // Below the socket's high-water mark, no event would report that its buffer has emptied.
    return this.#outputBytes + (socket.writableNeedDrain ? socket.writableLength : 0) + heldBytes;
  }

  openAccount(): ClientAccount {
    const client = this.#client;
    const allowance = new RequestClaim(client);
    return { allowance, inTurn: (work) => client.turns.run(work), release: () => allowance.release() };
  }

  end(): void {
    this.#isEnding = true;
    this.#wake();
  }

  /**
   * Ends the connection where that disturbs its client least. The protocol cannot announce the end, so a command that
   * is on its way at that moment fails. Each call settles for less: first a pause of the client, then any point between
   * two pipelines, and finally any point between two commands.
   */
  drain(): void {
    if (this.#draining === null) this.#draining = { sinceMs: this.#nowMs(), needsPause: true };
    else this.#draining.needsPause = false;
    if (this.#nowMs() - this.#draining.sinceMs >= MAX_DRAIN_MS) this.end();
    else this.#wake();
  }

  /** Some clients resend all of a pipeline that was only partly answered, or the rest of a transaction without its start. */
  get #isBetweenPipelines(): boolean {
    return this.#nowMs() >= this.#pipelineEndMs && !this.#session.isInTransaction;
  }

  /** Call after a reply. */
  #endIfClientPauses(): void {
    if (this.#draining === null) return;
    const { clock } = this.#services;
    this.#draining.pauseTimer?.cancel();
    // `soon` lets input that has already arrived be read first.
    this.#draining.pauseTimer = clock.after(CLIENT_PAUSE_MS, () =>
      clock.soon(() => this.#isBetweenPipelines && this.end()),
    );
  }

  /** True if all input so far has been answered. */
  get #isIdle(): boolean {
    return !this.#session.hasPending && this.#parser.isIdle && this.#socket.readableLength === 0;
  }

  #assign(client: Client): void {
    if (client === this.#client) return;
    if (this.#client !== undefined) this.#release();
    this.#client = client;
    client.connections++;
    this.#inputMemory = new Buffered(client, 'redis input', this.#evict);
    this.#outputMemory = new Buffered(client, 'redis output', this.#evict);
  }

  #release(): void {
    this.#client.connections--;
    this.#inputMemory.claim.release();
    this.#outputMemory.claim.release();
  }

  #onData(chunk: Buffer): void {
    if (this.#isEnding) return;
    if (!this.#parser.isDrained) {
      this.#socket.pause().unshift(chunk);
      return;
    }
    // Receiving and decrypting take time too, even for input that is discarded.
    if (chunk.length > SLICE_BYTES / 8) this.#client.turns.spend(chunk.length / BYTES_PER_MS);
    const nowMs = this.#nowMs();
    if (nowMs >= this.#pipelineEndMs) {
      this.#session.beginPipeline();
      this.#hadBacklog = false;
      if (!this.#isBusy && this.#services.gate.pauses.pausedMs(this.#socket) > 0) void this.#endIfAbandoned();
    }
    this.#pipelineEndMs = Number.POSITIVE_INFINITY;
    this.#parser.push(chunk);
    this.#retryGuard.onInput(nowMs);
    this.#wake();
  }

  /** Holds back a pipeline that has waited for a pause of the process, and runs it only if its client is still there. */
  async #endIfAbandoned(): Promise<void> {
    this.#isBusy = true;
    if (await isAbandoned(this.#socket)) {
      this.#session.accept({ error: `ERR not applied: ${ABANDONED}` }, this.#nowMs());
      this.#isEnding = true;
    }
    this.#isBusy = false;
    this.#wake();
  }

  #wake(): void {
    if (this.#isBusy || this.#isBlocked) return;
    const { turns } = this.#client;
    this.#isBusy = true;
    if (turns.tryBegin(this.#nowMs())) this.#work();
    else turns.wait(this.#work);
  }

  /** Parses what has arrived, and starts the commands. */
  readonly #work = (): void => {
    const socket = this.#socket;
    const session = this.#session;
    const { turns } = this.#client;
    if (socket.destroyed) return;
    const startMs = this.#nowMs();
    const count = this.#parse(startMs);
    if (socket.destroyed) return;
    const isWaiting = !this.#holdInput();
    // Read this first. Commands can be answered at once, but the connection stays busy until `#advance` has ended.
    const hasCommands = session.hasPending;
    if (!isWaiting && hasCommands) this.#advance();
    turns.spend(this.#nowMs() - startMs + count * COMMAND_MS);
    if (isWaiting || hasCommands) return;
    this.#isBusy = false;
    this.#notePipelineEnd();
    const isDrained = this.#draining?.needsPause === false && this.#isBetweenPipelines;
    if (this.#isEnding || isDrained || (socket.readableEnded && this.#parser.isDrained)) this.#close();
    else if (!this.#parser.isDrained) this.#wake();
  };

  /** A pipeline ends once all input has been answered, unless flow control may have kept a part of it at the client. */
  #notePipelineEnd(): void {
    this.#hadBacklog ||= this.#socket.readableLength >= BACKLOG_BYTES;
    if (this.#isIdle && this.#pipelineEndMs === Number.POSITIVE_INFINITY)
      this.#pipelineEndMs = this.#hadBacklog ? this.#nowMs() + PIPELINE_GAP_MS : 0;
  }

  /** Returns the number of requests. */
  #parse(nowMs: number): number {
    const session = this.#session;
    let count = 0;
    try {
      while (!this.#isEnding && session.acceptsRequests) {
        if (++count % REQUESTS_PER_CHECK === 0 && this.#nowMs() - nowMs > 1) break;
        const request = this.#parser.next();
        if (request === null) break;
        if (isHttp(request)) this.#socket.destroy();
        if (this.#socket.destroyed) break;
        session.accept(count > 1 || this.#admitConnection() ? request : TOO_MANY_CLIENTS, nowMs);
      }
    } catch (error) {
      if (error instanceof ProtocolError) session.accept({ error: error.message }, nowMs);
      else this.#onFailure(error);
      this.#isEnding = true;
    }
    return count;
  }

  /** Returns false, and ends the connection, if there is no room for it. */
  #admitConnection(): boolean {
    const { gate } = this.#services;
    if (this.#session.caller.principal === null || gate.admit(this.#socket, this.#client, 'data')) return true;
    this.#isEnding = true;
    return false;
  }

  /** Reserves memory for the input, and resumes the socket if all of it is parsed. Returns false if it must wait. */
  #holdInput(): boolean {
    const [parser, session, socket] = [this.#parser, this.#session, this.#socket];
    const { claim, reservation } = this.#inputMemory;
    const unparsedBytes = parser.isDrained ? 0 : socket.isPaused() ? PAUSED_BYTES : UNCOUNTED_BYTES / 2;
    const bytes = (): number => INPUT_COPIES * (parser.pendingBytes + session.bytes) + unparsedBytes;
    // No eviction while commands run: closing would not free their memory, and the client would send them again.
    claim.evict = session.hasPending ? null : this.#evict;
    claim.blockedSinceMs = session.hasPending || !parser.isDrained ? Number.POSITIVE_INFINITY : this.#nowMs();
    if (reservation.trySet(bytes())) {
      if (parser.isDrained && socket.isPaused()) this.#resumeInput();
      return true;
    }
    socket.pause();
    const receivedBytes = parser.receivedBytes + session.bytes;
    if (session.hasPending) {
      // Complete commands are in memory already, and running them is the fastest way to free it.
      reservation.set(receivedBytes + unparsedBytes);
      return true;
    }
    const onResult = (isGranted: boolean): void => {
      if (isGranted) return this.#work();
      if (socket.destroyed) return;
      const discarded =
        parser.pendingBytes < MIN_DISCARDED_BYTES ? null : parser.discard(errorReply(reservation.rejection));
      if (discarded !== null) session.accept(discarded, this.#nowMs());
      session.abortBlock();
      reservation.set(bytes());
      this.#advance();
    };
    // While a connection waits for memory, the input that it has is not counted. So it may wait only with little input.
    if (receivedBytes > PAUSED_BYTES) onResult(false);
    else reservation.whenReserved(bytes, REQUEST_TIMEOUT_MS / 2, onResult);
    return false;
  }

  /**
   * A resumed socket emits its buffered chunks one by one, and each would become a batch of its own. A connection that
   * many callers share might then never catch up after a wait. `read` emits the chunks as one.
   */
  #resumeInput(): void {
    const socket = this.#socket;
    socket.read(Math.min(socket.readableLength, SLICE_BYTES));
    socket.resume();
  }

  #advance(): void {
    const client = this.#client;
    const claim = new RequestClaim(client);
    const span = this.#services.tracer?.start('REDIS', { 'db.system.name': 'redis', 'client.address': this.address });
    this.#lastCommand = null;
    this.#lastError = undefined;
    const { caller } = this.#session;
    const inTurn = (work: () => void): void => client.turns.run(work);
    void this.#session
      .advance({ caller, allowance: claim, span, isCancelled: this.#isClosed, inTurn })
      .catch((error: unknown) => this.#onFailure(error))
      .then(() => {
        claim.release();
        span?.rename(this.#lastCommand?.name.toUpperCase().replace('|', ' ') ?? 'REDIS');
        span?.end({ 'error.type': this.#lastError });
        this.#isBusy = false;
        this.#notePipelineEnd();
        this.#flush();
        this.#endIfClientPauses();
      });
  }

  readonly #evict = (): void => void this.#socket.destroy();
  readonly #isClosed = (): boolean => this.#socket.destroyed;

  #queue(bytes: Bytes): void {
    const last = this.#output.length - 1;
    if (last >= 0 && Math.max(this.#output[last]!.length, bytes.length) < SLICE_BYTES) this.#output[last] += bytes;
    else this.#output.push(bytes);
    this.#outputBytes += bytes.length;
  }

  /** Writes what the socket takes, and goes on with the input if the rest fits in memory. */
  #flush(): void {
    const socket = this.#socket;
    if (!socket.writable) return;
    const { claim, reservation } = this.#outputMemory;
    const queuedBytes = this.#outputBytes;
    while (this.#output.length > 0 && !socket.writableNeedDrain) {
      const first = this.#output[0]!;
      if (first.length > SLICE_BYTES) this.#output[0] = first.slice(SLICE_BYTES);
      else this.#output.shift();
      this.#outputBytes -= Math.min(first.length, SLICE_BYTES);
      socket.write(first.slice(0, SLICE_BYTES), 'latin1');
    }
    const sentBytes = queuedBytes - this.#outputBytes;
    if (sentBytes > UNCOUNTED_BYTES) this.#client.turns.spend(sentBytes / BYTES_PER_MS);
    const bytes = this.#unsentBytes;
    if (bytes === 0) claim.blockedSinceMs = Number.POSITIVE_INFINITY;
    else if (sentBytes > 0 || !Number.isFinite(claim.blockedSinceMs)) claim.blockedSinceMs = this.#nowMs();
    this.#isBlocked = !reservation.trySet(bytes);
    if (this.#isBlocked) reservation.set(bytes);
    else if (this.#hasWork) this.#wake();
  }

  get #hasWork(): boolean {
    const socket = this.#socket;
    if (this.#session.hasPending || !this.#parser.isDrained || this.#inputMemory.reservation.bytes > 0) return true;
    return this.#isEnding || this.#draining !== null || socket.readableEnded || socket.isPaused();
  }

  #close(): void {
    const socket = this.#socket;
    this.#isEnding = true;
    // Discard input from now on. A client that sends its whole pipeline before it reads would otherwise never read.
    if (this.#draining !== null) socket.resume();
    // `#flush` comes back here once the socket has taken everything.
    if (this.#outputBytes + this.#retryGuard.bytes > 0 || !socket.writable) return;
    socket.resume().end(() => this.#linger(this.#draining === null ? 0 : MAX_CLOSING_MS));
  }

  /** Destroys the socket after `LINGER_MS`, or up to `extraMs` later while the client is still sending. */
  #linger(extraMs: number): void {
    const socket = this.#socket;
    const { bytesRead } = socket;
    setTimeout(() => {
      if (extraMs > 0 && socket.bytesRead > bytesRead) this.#linger(extraMs - LINGER_MS);
      else socket.destroy();
    }, LINGER_MS).unref();
  }

  /** The state of the session is unknown after a bug, so the connection cannot go on. */
  #onFailure(error: unknown): void {
    this.#services.log.error({ err: error, protocol: 'redis' }, 'request failed');
    this.#socket.write("-ERR internal error; the command may have been applied. See the node's log\r\n");
    this.#socket.destroySoon();
    this.#isEnding = true;
    this.#isBlocked = true;
  }
}

const isHttp = (request: Request): boolean =>
  Array.isArray(request) && request[0]!.length <= 5 && HTTP_WORDS.has(keyword(request[0]!));
