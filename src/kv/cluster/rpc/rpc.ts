/**
 * Request/response calls between nodes over the peer transport. `serve` and `request` take a typed method; `handle` and
 * `call` pass raw bytes and callbacks, for the hot path of forwarded reads and writes.
 *
 *   frame := version:u8(1) kind:u8 method:u8 session:u32le id:u32le body
 *   kind  := 0 request | 1 reply | 2 error, with a UTF-8 message as its body
 *
 * The session is random per process, so that a late reply to a previous process cannot match a new call with the same
 * id. Frames of an unknown kind are ignored.
 *
 * A call that is stuck on a broken link is resent through the relay, as the body of a `Resend` request.
 */
import * as z from 'zod';
import { Channel, type Clock, type NodeId, type Random, type Timer, type Transport } from '../../../raft/index.ts';
import type { Span, Tracer } from '../../api/telemetry/tracing.ts';
import { RecentCalls, type Reply } from './recent-calls.ts';
import { unwrapRequest, wrapRequest } from './traced-call.ts';
import { Method, pack, type RpcMethod, unpack } from './typed-rpc.ts';
import { withTimeout } from './waiting.ts';

const VERSION = 1;
const Kind = { Request: 0, Reply: 1, Error: 2 } as const;
const HEADER_BYTES = 11;
const SWEEP_MS = 50;
const PING_TIMEOUT_MS = 300;
/** Larger replies (values, list pages) use their own lane, so that they cannot delay write replies on a slow link. */
const SMALL_REPLY_BYTES = 16_384;
const LaneId = { Calls: 0, LargeReplies: 1, LargeControl: 2 } as const;
/** Kept apart from forwarded requests, whose backlog must not delay revoking a token or reading the map. */
const CONTROL_METHODS: ReadonlySet<number> = new Set([Method.Controller, Method.AccessChanged]);
/** Limit on the replies queued for one disconnected peer, and on all requests queued during startup. */
const MAX_QUEUED_BYTES = 8 * 1024 * 1024;
const MAX_ERROR_CHARS = 500;
const METHODS: ReadonlySet<number> = new Set(Object.values(Method));
/** These test or bypass one particular link, so they are never resent over another. */
const LINK_METHODS: ReadonlySet<number> = new Set([Method.Hello, Method.Ping, Method.Relay, Method.Resend]);
/** These can run twice, so their replies, which can be large, are not remembered. */
const READS: readonly Method[] = [Method.Get, Method.GetBundle, Method.List, Method.ReadPart, Method.Watch];
const UNRECORDED_METHODS: ReadonlySet<number> = new Set([...LINK_METHODS, ...READS]);
/** These normally get a reply at once. Other methods include long polls, whose silence says nothing about the link. */
const PROMPT_METHODS: ReadonlySet<number> = new Set([Method.Hello, Method.Write, Method.Get, Method.Txn]);
/** A peer has stalled if it owes a prompt reply and sends none for this many sweeps. A local pause adds no sweeps. */
const STALL_SWEEPS = 8;

/** The body of a `Resend` request. `session` is the receiver's: its successor cannot tell whether the call has run. */
const resendSchema = z.object({
  caller: z.string(),
  session: z.int(),
  frame: z.custom<Buffer>((frame) => Buffer.isBuffer(frame) && frame.length >= HEADER_BYTES),
});

/** Delay before retrying after an error reply. Errors return at once and tend to recur. */
export const ERROR_BACKOFF_MS = 500;

/** Only `unsent` guarantees that the request had no effect. The relay sends these objects to peers as they are. */
type CallFailure =
  | { readonly kind: 'unsent' }
  /** The call timed out or the connection broke. */
  | { readonly kind: 'lost' }
  /** The handler threw, the method is unknown, or the request or response was invalid. */
  | { readonly kind: 'error'; readonly message: string };

export type CallResult = { readonly kind: 'reply'; readonly body: Buffer } | CallFailure;
type Done = (result: CallResult) => void;
export type RpcResult<T> = { readonly kind: 'reply'; readonly value: T } | CallFailure;

/** Sends a call through a third node. Returns null if the direct link should be used. */
type Relay = (to: NodeId, method: Method, body: Uint8Array, timeoutMs: number) => Promise<CallResult> | null;

export type { Reply };
export type Handler = (from: NodeId, body: Buffer, reply: Reply, span?: Span) => void;

interface TypedHandler<Request = unknown, Response = unknown> {
  readonly method: RpcMethod<Request, Response>;
  run(request: Request, from: NodeId, span?: Span): Response | Promise<Response>;
  encode(response: Response): Uint8Array;
}

interface EarlyRequest {
  readonly from: NodeId;
  readonly method: number;
  readonly body: Buffer;
  readonly reply: Reply;
}

interface PendingCall {
  readonly to: NodeId;
  readonly deadlineMs: number;
  readonly method: Method;
  /** The peer's session when the call was sent, if known. */
  readonly session: number | undefined;
  /** Null if the call cannot be resent. */
  frame: Buffer | null;
  isResending: boolean;
  done: Done;
}

const UNSENT: CallFailure = { kind: 'unsent' };
const LOST: CallFailure = { kind: 'lost' };
const NOOP = (): void => {};

export class Rpc {
  readonly #transport: Transport;
  readonly #clock: Clock;
  readonly #onError: (error: unknown) => void;
  readonly #tracer: Tracer | undefined;
  readonly #handlers = new Map<number, Handler>();
  readonly #typedHandlers = new Map<Method, TypedHandler[]>();
  readonly #calls = new Map<number, PendingCall>();
  /** Replies to disconnected peers. Each direction has its own connection, so their requests can still arrive. */
  readonly #queuedReplies = new Map<NodeId, { readonly frames: Buffer[]; bytes: number }>();
  readonly #connected = new Set<NodeId>();
  readonly #recent = new RecentCalls();
  /** The session in the latest heartbeat of each connected peer. */
  readonly #sessions = new Map<NodeId, number>();
  /** For each peer that owes a prompt reply, the number of sweeps since its last reply. */
  #silentSweeps = new Map<NodeId, number>();
  /** The peers whose latest direct reply to a `Get` was large. */
  readonly #sendsLargeValues = new Set<NodeId>();
  #onStall: (peer: NodeId) => void = NOOP;
  /** The peers that did not reply to their latest typed request, and to their latest heartbeat or ping. */
  readonly #suspects = { request: new Set<NodeId>(), heartbeat: new Set<NodeId>() };
  readonly #pings = new Map<NodeId, Promise<boolean>>();
  /** Requests that arrived before their handler was registered: peers connect while a node still reads its disk. */
  #early: EarlyRequest[] = [];
  #earlyBytes = 0;
  readonly #session: number;
  #nextId = 1;
  #sweeper: Timer | null = null;
  #relay: Relay = () => null;
  #closed = false;

  /** @param onError receives the exceptions thrown by this node's handlers */
  constructor(transport: Transport, clock: Clock, random: Random, onError: (error: unknown) => void, tracer?: Tracer) {
    this.#session = Math.floor(random.next() * 2 ** 32) >>> 0;
    this.#transport = transport;
    this.#clock = clock;
    this.#onError = onError;
    this.#tracer = tracer;
    this.handle(Method.Traced, (from, body, reply) => this.#dispatchTraced(from, body, reply));
    this.handle(Method.Resend, (from, body, reply) => this.#dispatchResent(from, body, reply));
    transport.onFrame(Channel.Rpc, (from, frame) => this.#onFrame(from, frame));
    transport.onPeer((peer, event) => {
      if (event.kind === 'up') {
        this.#connected.add(peer);
        // Suspects are tried last, so one that has merely restarted might never get the request that clears it.
        for (const suspects of Object.values(this.#suspects)) suspects.delete(peer);
        this.#flushReplies(peer);
        return;
      }
      this.#connected.delete(peer);
      this.#failCallsTo(peer);
      // The peer's process has exited or was rejected, so nobody is waiting for these replies.
      if (event.kind !== 'lost') this.#queuedReplies.delete(peer);
    });
  }

  get self(): NodeId {
    return this.#transport.self;
  }

  /** Registers the handler of a typed method. Pass `encode` to cache the encoding of large responses. */
  serve<Request, Response>(
    method: RpcMethod<Request, Response>,
    run: NoInfer<(request: Request, from: NodeId, span?: Span) => Response | Promise<Response>>,
    encode: NoInfer<(response: Response) => Uint8Array> = pack,
  ): void {
    const handlers = [...(this.#typedHandlers.get(method.id) ?? []), { method, run, encode } as TypedHandler];
    this.#typedHandlers.set(method.id, handlers);
    this.handle(method.id, (...request) => void this.#runTyped(handlers, ...request));
  }

  /** Calls a typed method. A request to this node goes straight to the handler, without encoding or validation. */
  async request<Request, Response>(
    to: NodeId,
    method: RpcMethod<Request, Response>,
    request: NoInfer<Request>,
    timeoutMs: number,
    span?: Span,
  ): Promise<RpcResult<Response>> {
    if (to === this.self) return withTimeout(this.#clock, this.#runLocal(method, request, span), timeoutMs, LOST);
    const result = await new Promise<CallResult>((done) =>
      this.call(to, method.id, pack(request), timeoutMs, done, span),
    );
    // A node with a stalled disk or a saturated link still answers heartbeats, so those do not make up for a request.
    const suspects = method.id === Method.Hello ? this.#suspects.heartbeat : this.#suspects.request;
    suspects[result.kind === 'reply' ? 'delete' : 'add'](to);
    if (result.kind !== 'reply') return result;
    const parsed = method.response.safeParse(unpack(result.body));
    return parsed.success ? { kind: 'reply', value: parsed.data } : { kind: 'error', message: 'invalid response' };
  }

  /** Resolves to true if the peer answers a ping in time, and otherwise makes it a suspect. Callers share one ping. */
  responds(peer: NodeId): Promise<boolean> {
    const pending = this.#pings.get(peer);
    if (pending !== undefined) return pending;
    const ping = new Promise<boolean>((resolve) =>
      this.call(peer, Method.Ping, Buffer.alloc(0), PING_TIMEOUT_MS, ({ kind }) => {
        this.#pings.delete(peer);
        if (kind !== 'reply') this.#suspects.heartbeat.add(peer);
        resolve(kind === 'reply');
      }),
    );
    this.#pings.set(peer, ping);
    return ping;
  }

  /** Sorts suspects to the end. A suspect is a peer that did not reply to its latest typed request or heartbeat. */
  suspectsLast(nodes: readonly NodeId[]): NodeId[] {
    const { request, heartbeat } = this.#suspects;
    const rank = (node: NodeId): number => Number(request.has(node)) + Number(heartbeat.has(node));
    return nodes.toSorted((a, b) => rank(a) - rank(b));
  }

  /** Registers a raw handler. `body` shares memory with other frames: copy it to keep it. */
  handle(method: Method, handler: Handler): void {
    this.#handlers.set(method, handler);
    const queued = this.#early.filter((request) => request.method === method);
    if (queued.length === 0) return;
    this.#early = this.#early.filter((request) => request.method !== method);
    // Deferred because the handler's dependencies may still be under construction.
    this.#clock.soon(() => {
      for (const { from, body, reply } of queued) {
        this.#earlyBytes -= body.length;
        if (!this.#closed) this.#dispatch(from, method, body, reply);
      }
    });
  }

  /** Sends raw bytes to a peer. Calls `done` exactly once, never synchronously. `span` traces the call. */
  call(to: NodeId, method: Method, body: Uint8Array, timeoutMs: number, done: Done, span?: Span): void {
    if (span !== undefined) return this.#callTraced(to, method, body, timeoutMs, done, span);
    const relayed = this.#relay(to, method, body, timeoutMs);
    if (relayed === null) this.#call(to, method, body, timeoutMs, done);
    else void relayed.then(done);
  }

  /** Like `call`, but never uses the relay. */
  callDirect(to: NodeId, method: Method, body: Uint8Array, timeoutMs: number): Promise<CallResult> {
    return new Promise((resolve) => this.#call(to, method, body, timeoutMs, resolve));
  }

  /** @param onStall called repeatedly while a peer's replies on the direct link are overdue */
  setRelay(relay: Relay, onStall: (peer: NodeId) => void): void {
    this.#relay = relay;
    this.#onStall = onStall;
  }

  /**
   * Sends the calls that await the peer's reply again, through the relay. Each still runs at most once. A failed resend
   * says nothing about the first copy, so the call then keeps waiting for that.
   */
  resendCallsTo(peer: NodeId): void {
    for (const [id, call] of [...this.#calls]) {
      const { to, session, frame } = call;
      const timeoutMs = call.deadlineMs - this.#clock.monotonicMs();
      if (to !== peer || frame === null || call.isResending || timeoutMs <= 0) continue;
      // A large value delays pings on a slow link. The router repeats such reads itself, with a timeout that adapts.
      if (call.method === Method.Get && this.#sendsLargeValues.has(peer)) continue;
      const relayed = this.#relay(to, Method.Resend, pack({ caller: this.self, session, frame }), timeoutMs);
      call.isResending = relayed !== null;
      void relayed?.then((result) => {
        call.isResending = false;
        if (result.kind === 'error') call.frame = null;
        const isFinal = result.kind === 'reply' || !this.#connected.has(peer);
        if (isFinal && this.#calls.delete(id)) call.done(result.kind === 'reply' ? result : LOST);
      });
    }
  }

  close(): void {
    this.#closed = true;
    this.#sweeper?.cancel();
    const calls = [...this.#calls.values()];
    this.#calls.clear();
    this.#queuedReplies.clear();
    this.#early = [];
    for (const call of calls) call.done(LOST);
  }

  #callTraced(to: NodeId, method: Method, body: Uint8Array, timeoutMs: number, done: Done, parent: Span): void {
    const request = wrapRequest(parent, to, method, body);
    this.call(to, request.method, request.body, timeoutMs, (result) => {
      request.span.end(result.kind === 'reply' ? {} : { 'error.type': result.kind });
      done(result);
    });
  }

  #call(to: NodeId, method: Method, body: Uint8Array, timeoutMs: number, done: Done): void {
    const id = this.#nextId;
    this.#nextId = (this.#nextId + 1) >>> 0;
    const request = encodeFrame(Kind.Request, method, this.#session, id, body);
    if (this.#closed || !this.#send(to, request)) {
      this.#clock.soon(() => done(UNSENT));
      return;
    }
    const deadlineMs = this.#clock.monotonicMs() + timeoutMs;
    const session = this.#sessions.get(to);
    const frame = session === undefined || LINK_METHODS.has(method) ? null : request;
    this.#calls.set(id, { to, deadlineMs, method, session, frame, isResending: false, done });
    this.#sweeper ??= this.#clock.after(SWEEP_MS, () => this.#sweep());
  }

  #send(to: NodeId, frame: Buffer): boolean {
    return this.#transport.send(to, Channel.Rpc, frame, laneOf(frame));
  }

  #onFrame(from: NodeId, frame: Buffer): void {
    if (this.#closed || frame.length < HEADER_BYTES || frame[0] !== VERSION) return;
    const kind = frame[1];
    const method = frame[2]!;
    const session = frame.readUInt32LE(3);
    const id = frame.readUInt32LE(7);
    const body = frame.subarray(HEADER_BYTES);
    if (kind === Kind.Request) {
      if (method === Method.Hello && this.#connected.has(from)) this.#sessions.set(from, session);
      const reply: Reply = (response) => {
        if (!this.#closed) this.#reply(from, encodeResponse(method, session, id, response));
      };
      const history = this.#recent.historyOf(from, session, id);
      const once = history === undefined || UNRECORDED_METHODS.has(method) ? reply : history.begin(id, false, reply);
      if (once !== null) this.#dispatch(from, method, body, once);
      return;
    }
    if (kind !== Kind.Reply && kind !== Kind.Error) return;
    if (method === Method.Get && this.#connected.has(from))
      this.#sendsLargeValues[body.length > SMALL_REPLY_BYTES ? 'add' : 'delete'](from);
    const call = this.#calls.get(id);
    if (session !== this.#session || call?.to !== from) return;
    this.#calls.delete(id);
    if (this.#silentSweeps.has(from)) this.#silentSweeps.set(from, 0);
    const { done } = call;
    // The Map's discarded hash tables reference the call until a major GC; do not let them retain the whole request.
    call.done = NOOP;
    call.frame = null;
    done(kind === Kind.Reply ? { kind: 'reply', body } : { kind: 'error', message: body.toString() });
  }

  #dispatchResent(relay: NodeId, envelope: Buffer, reply: Reply): void {
    const parsed = resendSchema.safeParse(unpack(envelope));
    if (!parsed.success) return reply(new Error('invalid request'));
    const { caller, session, frame } = parsed.data;
    const history = this.#recent.historyOf(caller, frame.readUInt32LE(3));
    if (session !== this.#session || history === undefined) return reply(new Error('the call went to another process'));
    const method = frame[2]!;
    const once = UNRECORDED_METHODS.has(method) ? reply : history.begin(frame.readUInt32LE(7), true, reply);
    if (once !== null) this.#dispatch(relay, method, frame.subarray(HEADER_BYTES), once);
  }

  #dispatchTraced(from: NodeId, envelope: Buffer, reply: Reply): void {
    const request = unwrapRequest(this.#tracer, from, envelope);
    if (request === null) return reply(new Error('invalid request'));
    const { method, body, span } = request;
    const endAndReply: Reply = (response) => {
      span?.end(response instanceof Error ? { 'error.type': 'error' } : {});
      reply(response);
    };
    this.#dispatch(from, method, body, endAndReply, span);
  }

  #dispatch(from: NodeId, method: number, body: Buffer, reply: Reply, span?: Span): void {
    const handler = this.#handlers.get(method);
    if (handler === undefined) {
      if (!METHODS.has(method)) return reply(new Error(`unknown method ${method}`));
      return this.#queueEarly({ from, method, body, reply });
    }
    try {
      handler(from, body, reply, span);
    } catch (error) {
      reply(new Error(this.#reportFailure(error)));
    }
  }

  /** Runs the first of the handlers whose schema accepts the request. */
  async #runTyped(handlers: readonly TypedHandler[], ...[from, body, reply, span]: Parameters<Handler>): Promise<void> {
    try {
      const request = unpack(body);
      for (const { method, run, encode } of handlers) {
        const parsed = method.request.safeParse(request);
        if (parsed.success) return reply(encode(await run(parsed.data, from, span)));
      }
      reply(new Error('invalid request'));
    } catch (error) {
      reply(new Error(this.#reportFailure(error)));
    }
  }

  async #runLocal<Response>(
    method: RpcMethod<unknown, Response>,
    request: unknown,
    span?: Span,
  ): Promise<RpcResult<Response>> {
    const handler = this.#typedHandlers.get(method.id)?.find((candidate) => candidate.method === method);
    if (handler === undefined) return UNSENT;
    try {
      return { kind: 'reply', value: (await handler.run(request, this.self, span)) as Response };
    } catch (error) {
      return { kind: 'error', message: this.#reportFailure(error) };
    }
  }

  /** Reports a handler's exception on this node and returns the message for the caller. */
  #reportFailure(error: unknown): string {
    this.#onError(error);
    return `handler failed: ${error instanceof Error ? error.message : String(error)}`.slice(0, MAX_ERROR_CHARS);
  }

  /** Queues a request until its handler exists. Drops heartbeats, whose clock samples would be outdated by then. */
  #queueEarly(request: EarlyRequest): void {
    const { method, body } = request;
    if (method === Method.Hello || this.#earlyBytes + body.length > MAX_QUEUED_BYTES) return;
    this.#early.push({ ...request, body: Buffer.from(body) });
    this.#earlyBytes += body.length;
  }

  #reply(to: NodeId, frame: Buffer): void {
    if (this.#send(to, frame)) return;
    if (this.#connected.has(to)) {
      // The send queue is full. Drop a large reply, but let a small one, which may acknowledge a write, skip the lanes.
      if (frame.length <= SMALL_REPLY_BYTES) this.#transport.send(to, Channel.Rpc, frame);
      return;
    }
    const queue = this.#queuedReplies.get(to) ?? { frames: [], bytes: 0 };
    if (queue.bytes + frame.length > MAX_QUEUED_BYTES) return;
    queue.frames.push(frame);
    queue.bytes += frame.length;
    this.#queuedReplies.set(to, queue);
  }

  #flushReplies(peer: NodeId): void {
    const queue = this.#queuedReplies.get(peer);
    this.#queuedReplies.delete(peer);
    for (const frame of queue?.frames ?? []) this.#send(peer, frame);
  }

  /** One timer serves all calls, so a timeout may fire up to `SWEEP_MS` late. */
  #sweep(): void {
    this.#sweeper = null;
    const now = this.#clock.monotonicMs();
    const before = this.#silentSweeps;
    this.#silentSweeps = new Map();
    for (const [id, call] of this.#calls) {
      if (PROMPT_METHODS.has(call.method)) this.#silentSweeps.set(call.to, (before.get(call.to) ?? 0) + 1);
      if (call.deadlineMs > now) continue;
      this.#calls.delete(id);
      call.done(LOST);
    }
    for (const [peer, sweeps] of this.#silentSweeps) if (sweeps % STALL_SWEEPS === 0) this.#onStall(peer);
    this.#recent.expire(now);
    // A callback that has made a call has also started the timer.
    if (this.#calls.size > 0 && !this.#closed) this.#sweeper ??= this.#clock.after(SWEEP_MS, () => this.#sweep());
  }

  #failCallsTo(peer: NodeId): void {
    // Iterate over a copy: a retry issued from `done` must not fail with the old connection.
    for (const [id, call] of [...this.#calls]) {
      if (call.to !== peer || call.isResending || !this.#calls.delete(id)) continue;
      call.done(LOST);
    }
  }
}

/** Returns undefined for a frame that bypasses the lanes. */
function laneOf(frame: Buffer): number | undefined {
  // Heartbeats and pings skip the queue, because waiting would distort clock samples and failure detection.
  if (frame[2] === Method.Hello || frame[2] === Method.Ping) return undefined;
  const isLarge = frame.length > SMALL_REPLY_BYTES;
  if (CONTROL_METHODS.has(frame[2]!)) return isLarge ? LaneId.LargeControl : undefined;
  return frame[1] === Kind.Reply && isLarge ? LaneId.LargeReplies : LaneId.Calls;
}

function encodeResponse(method: number, session: number, id: number, response: Uint8Array | Error): Buffer {
  return response instanceof Error
    ? encodeFrame(Kind.Error, method, session, id, Buffer.from(response.message))
    : encodeFrame(Kind.Reply, method, session, id, response);
}

function encodeFrame(kind: number, method: number, session: number, id: number, body: Uint8Array): Buffer {
  const frame = Buffer.allocUnsafe(HEADER_BYTES + body.length);
  frame[0] = VERSION;
  frame[1] = kind;
  frame[2] = method;
  frame.writeUInt32LE(session, 3);
  frame.writeUInt32LE(id, 7);
  frame.set(body, HEADER_BYTES);
  return frame;
}
