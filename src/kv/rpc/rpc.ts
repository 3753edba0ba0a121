/**
 * Requests and answers between nodes, over the peer stream. A call ends in exactly one of three ways, and the difference
 * is what makes retries safe: answered, certainly not delivered, or unknown.
 *
 * frame := version:u8(1) kind:u8 method:u8 session:u32le id:u32le body       kind: 0 request, 1 reply
 *
 * The session is drawn at random when a process starts: a late answer to a call of its predecessor on the same node must
 * not be taken for the answer to a new call with the same number.
 */
import { Channel, type Clock, type NodeId, type Random, type Timer, type Transport } from '../../raft/index.js';

const VERSION = 1;
const REQUEST = 0;
const REPLY = 1;
const HEADER_BYTES = 11;
const SWEEP_MS = 50;
/**
 * Longer answers, which are values and pages, have a lane of their own: behind dozens of them, on a line that takes seconds for those, a write's answer
 * would come after its deadline (F44).
 */
const SHORT_BYTES = 16_384;
const Lane = { Calls: 0, LongAnswers: 1 } as const;
/** Of answers to one peer that wait for the connection to it. */
const HELD_BYTES_MAX = 8 * 1024 * 1024;

export const Method = {
  Hello: 1,
  Write: 2,
  Get: 3,
  List: 4,
  SlotCommand: 5,
  Copy: 6,
  Page: 7,
  ShardQuery: 8,
  Controller: 9,
  NodeStatus: 10,
  NodeReport: 11,
  Members: 12,
  Load: 13,
  Balance: 14,
  View: 15,
  Verify: 16,
  CutOver: 17,
  OwnershipHint: 18,
  Relay: 19,
} as const;
export type Method = (typeof Method)[keyof typeof Method];
const METHODS: ReadonlySet<number> = new Set(Object.values(Method));

export type CallResult =
  | { readonly kind: 'reply'; readonly body: Buffer }
  /** Never reached the peer. */
  | { readonly kind: 'unsent' }
  /** May have been carried out. */
  | { readonly kind: 'lost' };

const LOST: CallResult = { kind: 'lost' };

/** The answer by another way than the line to the node; null: that line is as good as any. */
export type Detour = (to: NodeId, method: Method, body: Uint8Array, timeoutMs: number) => Promise<CallResult> | null;

export type Reply = (body: Uint8Array) => void;
export type Handler = (from: NodeId, body: Buffer, reply: Reply) => void;

/** A request that came before there was anyone here to answer it. */
interface Early {
  readonly from: NodeId;
  readonly method: number;
  readonly body: Buffer;
  readonly reply: Reply;
}

interface Held {
  readonly frames: Buffer[];
  bytes: number;
}

interface Call {
  readonly to: NodeId;
  readonly deadlineMs: number;
  done: (result: CallResult) => void;
}

const ANSWERED = (): void => {};

export class Rpc {
  readonly #transport: Transport;
  readonly #clock: Clock;
  readonly #handlers = new Map<number, Handler>();
  readonly #calls = new Map<number, Call>();
  /** Each direction has a stream of its own: a peer whose request has come may not be connected to yet, or not any more. */
  readonly #held = new Map<NodeId, Held>();
  readonly #connected = new Set<NodeId>();
  /** A starting node is connected to before it has read its disk: let fall, a write would be unknown at its deadline only. */
  #early: Early[] = [];
  #earlyBytes = 0;
  readonly #session: number;
  #nextId = 1;
  #sweeper: Timer | null = null;
  #detour: Detour = () => null;
  #closed = false;

  constructor(transport: Transport, clock: Clock, random: Random) {
    this.#session = Math.floor(random.next() * 2 ** 32) >>> 0;
    this.#transport = transport;
    this.#clock = clock;
    transport.onFrame(Channel.Rpc, (from, frame) => this.#onFrame(from, frame));
    transport.onPeer((peer, event) => {
      if (event.kind === 'up') {
        this.#connected.add(peer);
        this.#sendHeld(peer);
        return;
      }
      this.#connected.delete(peer);
      this.#failAll(peer);
      // Whoever asked is no more, or none of us.
      if (event.kind !== 'lost') this.#held.delete(peer);
    });
  }

  get self(): NodeId {
    return this.#transport.self;
  }

  handle(method: Method, handler: Handler): void {
    this.#handlers.set(method, handler);
    const mine = this.#early.filter((request) => request.method === method);
    if (mine.length === 0) return;
    this.#early = this.#early.filter((request) => request.method !== method);
    // Not now: what the handler needs may not stand yet.
    this.#clock.soon(() => {
      for (const { from, body, reply } of mine) {
        this.#earlyBytes -= body.length;
        if (!this.#closed) handler(from, body, reply);
      }
    });
  }

  detourBy(detour: Detour): void {
    this.#detour = detour;
  }

  /** Calls `done` exactly once, not before it returns. */
  call(to: NodeId, method: Method, body: Uint8Array, timeoutMs: number, done: (result: CallResult) => void): void {
    const around = this.#detour(to, method, body, timeoutMs);
    if (around === null) this.#call(to, method, body, timeoutMs, done);
    else void around.then(done);
  }

  #call(to: NodeId, method: Method, body: Uint8Array, timeoutMs: number, done: (result: CallResult) => void): void {
    const id = this.#nextId;
    this.#nextId = (this.#nextId + 1) >>> 0;
    const taken = !this.#closed && this.#send(to, frameOf(REQUEST, method, this.#session, id, body));
    if (!taken) {
      this.#clock.soon(() => done({ kind: 'unsent' }));
      return;
    }
    this.#calls.set(id, { to, deadlineMs: this.#clock.monotonicMs() + timeoutMs, done });
    this.#sweeper ??= this.#clock.after(SWEEP_MS, () => this.#sweep());
  }

  ask(to: NodeId, method: Method, body: Uint8Array, timeoutMs: number): Promise<CallResult> {
    return new Promise((resolve) => this.call(to, method, body, timeoutMs, resolve));
  }

  /** Over the line to the node, or not at all. */
  askDirectly(to: NodeId, method: Method, body: Uint8Array, timeoutMs: number): Promise<CallResult> {
    return new Promise((resolve) => this.#call(to, method, body, timeoutMs, resolve));
  }

  /** Hellos go before all else: they tell the time, and by how late they are who is there. */
  #send(to: NodeId, frame: Buffer): boolean {
    const lane = frame[1] === REPLY && frame.length > SHORT_BYTES ? Lane.LongAnswers : Lane.Calls;
    return this.#transport.send(to, Channel.Rpc, frame, frame[2] === Method.Hello ? undefined : lane);
  }

  #onFrame(from: NodeId, frame: Buffer): void {
    if (this.#closed || frame.length < HEADER_BYTES || frame[0] !== VERSION) return;
    const method = frame[2]!;
    const session = frame.readUInt32LE(3);
    const id = frame.readUInt32LE(7);
    const body = frame.subarray(HEADER_BYTES);
    if (frame[1] === REQUEST) {
      const reply: Reply = (answer) => {
        if (!this.#closed) this.#reply(from, frameOf(REPLY, method, session, id, answer));
      };
      const handler = this.#handlers.get(method);
      if (handler === undefined) this.#keepEarly({ from, method, body, reply });
      else handler(from, body, reply);
      return;
    }
    const call = this.#calls.get(id);
    if (frame[1] !== REPLY || session !== this.#session || call === undefined || call.to !== from) return;
    this.#calls.delete(id);
    const { done } = call;
    // Tables that the map has outgrown point at the call until a major collection: they must not keep its whole request alive.
    call.done = ANSWERED;
    done({ kind: 'reply', body });
  }

  /** Not hellos, which tell the time and are said again, nor what no version of this program answers. */
  #keepEarly(request: Early): void {
    const { method, body } = request;
    if (method === Method.Hello || !METHODS.has(method) || this.#earlyBytes + body.length > HELD_BYTES_MAX) return;
    // The frame's buffer is shared with other frames.
    this.#early.push({ ...request, body: Buffer.from(body) });
    this.#earlyBytes += body.length;
  }

  #reply(to: NodeId, frame: Buffer): void {
    if (this.#send(to, frame)) return;
    if (this.#connected.has(to)) {
      // What is not taken is too much: the asker's deadline ends the call. But long answers must not cost a write its short one.
      if (frame.length <= SHORT_BYTES) this.#transport.send(to, Channel.Rpc, frame);
      return;
    }
    const held = this.#held.get(to) ?? { frames: [], bytes: 0 };
    if (held.bytes + frame.length > HELD_BYTES_MAX) return;
    held.frames.push(frame);
    held.bytes += frame.length;
    this.#held.set(to, held);
  }

  /** An answer that comes too late finds no call. */
  #sendHeld(peer: NodeId): void {
    const held = this.#held.get(peer);
    this.#held.delete(peer);
    for (const frame of held?.frames ?? []) this.#send(peer, frame);
  }

  /** One timer for all calls: a deadline is kept to within a sweep. */
  #sweep(): void {
    this.#sweeper = null;
    const now = this.#clock.monotonicMs();
    for (const [id, call] of this.#calls) {
      if (call.deadlineMs > now) continue;
      this.#calls.delete(id);
      call.done(LOST);
    }
    if (this.#calls.size > 0 && !this.#closed) this.#sweeper = this.#clock.after(SWEEP_MS, () => this.#sweep());
  }

  #failAll(peer: NodeId): void {
    // A call that is made because another one was lost is none of those that the peer took with it.
    for (const [id, call] of [...this.#calls]) {
      if (call.to !== peer || !this.#calls.delete(id)) continue;
      call.done(LOST);
    }
  }

  close(): void {
    this.#closed = true;
    this.#sweeper?.cancel();
    const calls = [...this.#calls.values()];
    this.#calls.clear();
    this.#held.clear();
    this.#early = [];
    for (const call of calls) call.done(LOST);
  }
}

function frameOf(kind: number, method: number, session: number, id: number, body: Uint8Array): Buffer {
  const frame = Buffer.allocUnsafe(HEADER_BYTES + body.length);
  frame[0] = VERSION;
  frame[1] = kind;
  frame[2] = method;
  frame.writeUInt32LE(session, 3);
  frame.writeUInt32LE(id, 7);
  frame.set(body, HEADER_BYTES);
  return frame;
}
