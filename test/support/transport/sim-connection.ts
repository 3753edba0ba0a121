/**
 * A simulated TCP connection that carries frames in one direction. The two ends notice a close at different times, and
 * behind a partition only when the sender times out.
 */
import { Channel, type Timer } from '../../../src/raft/index.ts';
import { DEFAULT_LIMITS, type Identity } from '../../../src/raft/transport/index.ts';
import type { Direction, Endpoint, SimNetwork } from '../network.ts';

const FRAME_OVERHEAD_BYTES = 64;
/** Maximum delay of a repeatable request, which leaves its operation half done for a while. */
const HELD_MS = 1_000;

interface Ends {
  readonly network: SimNetwork;
  readonly from: Endpoint;
  readonly to: Endpoint;
  /** Identities presented in the handshake. */
  readonly fromIdentity: Identity;
  readonly toIdentity: Identity;
}

export class SimConnection {
  readonly #network: SimNetwork;
  readonly #forward: Readonly<Direction>;
  readonly #back: Readonly<Direction>;
  readonly from: Endpoint;
  readonly to: Endpoint;
  readonly fromIdentity: Identity;
  readonly toIdentity: Identity;
  /** The dialling side is open. */
  fromOpen = true;
  /** The accepting side is open. */
  toOpen = true;
  readonly #inFlightBytes = [0, 0, 0];
  readonly #lastArrivalMs = [0, 0, 0];
  /** Deliveries held back by a partition, in order. */
  #stuck: (() => void)[] = [];
  #draining = false;
  #stall: Timer | null = null;

  constructor({ network, from, to, fromIdentity, toIdentity }: Ends) {
    this.#network = network;
    this.#forward = network.direction(from.self, to.self);
    this.#back = network.direction(to.self, from.self);
    this.from = from;
    this.to = to;
    this.fromIdentity = fromIdentity;
    this.toIdentity = toIdentity;
    network.register(this);
  }

  send(channel: Channel, whole: Uint8Array): boolean {
    const frame = this.#torn(channel, whole);
    const bytes = frame.length + FRAME_OVERHEAD_BYTES;
    const waiting = this.#inFlightBytes[channel]!;
    if (waiting > 0 && waiting + bytes > limitOf(channel)) return false;
    this.#inFlightBytes[channel] = waiting + bytes;
    this.#watchStall();
    const network = this.#network;
    network.onSend?.(this.from.self, this.to.self, channel, frame);
    const { faults, stats } = network;
    const { random } = this.#forward;
    const unordered = faults.unordered.includes(channel);
    if (random.chance(faults.reset)) {
      stats.resets++;
      this.#at(this.#arrivalMs(channel, false, 0), () => {
        this.#inFlightBytes[channel]! -= bytes;
        this.to.dropInbound(this);
      });
      return true;
    }
    const lost = random.chance(faults.loss);
    if (lost) stats.lost++;
    const late = unordered && random.chance(faults.reorder);
    if (late) stats.reordered++;
    const repeatable = channel === Channel.Rpc && faults.repeatable(frame);
    const held = repeatable && random.chance(faults.held);
    const heldUpMs = channel === Channel.Rpc ? network.rpcDelayMs(frame) : null;
    const arrivalMs =
      heldUpMs === null
        ? this.#arrivalMs(channel, held || late, held ? HELD_MS : faults.reorderMs)
        : network.scheduler.nowMs + heldUpMs + network.delayOfMs(this.#forward);
    this.#at(arrivalMs, () => {
      this.#inFlightBytes[channel]! -= bytes;
      if (!lost) this.#deliver(channel, frame);
      if (repeatable) network.replayOldRequests(this.to.self);
    });
    if (unordered && random.chance(faults.duplicate)) {
      stats.duplicated++;
      this.#at(this.#arrivalMs(channel, true, faults.reorderMs), () => this.#deliver(channel, frame));
    }
    const kind = repeatable ? faults.replayKind(frame) : null;
    if (kind !== null) network.keepForReplay(this.to.self, kind, () => this.#deliver(channel, frame));
    return true;
  }

  #torn(channel: Channel, frame: Uint8Array): Uint8Array {
    const { faults } = this.#network;
    if (channel !== Channel.Rpc || faults.torn === 0) return frame;
    const { random } = this.#forward;
    return random.chance(faults.torn) ? (faults.tear(frame, random) ?? frame) : frame;
  }

  /** Returns an arrival time that keeps the channel's order, unless `late`. */
  #arrivalMs(channel: Channel, late: boolean, lateMs: number): number {
    const network = this.#network;
    const atMs = network.scheduler.nowMs + network.delayOfMs(this.#forward);
    if (late) return atMs + this.#forward.random.between(0, lateMs);
    this.#lastArrivalMs[channel] = Math.max(atMs, this.#lastArrivalMs[channel]!);
    return this.#lastArrivalMs[channel];
  }

  #at(atMs: number, arrive: () => void): void {
    const network = this.#network;
    network.scheduler.at(atMs, () => {
      if (this.#stuck.length > 0 || network.isCut(this.#forward)) this.#stuck.push(arrive);
      else arrive();
    });
  }

  #deliver(channel: Channel, sent: Uint8Array): void {
    if (!this.toOpen) {
      // The receiver has closed the connection and responds with a reset.
      this.#notifyFrom();
      return;
    }
    const frame = channel === Channel.Raft ? this.#network.filtered(sent, this.from.self, this.to.self) : sent;
    if (frame === null) {
      this.#network.stats.lost++;
      return;
    }
    this.#network.stats.delivered++;
    this.to.clock.run(() => {
      if (this.toOpen) this.to.receive(this, channel, asBuffer(frame));
    });
  }

  /** Delivers the frames held back by a partition. Newer frames queue behind them. */
  unblock(): void {
    if (this.#stuck.length === 0 || this.#draining) return;
    this.#draining = true;
    this.#network.scheduler.after(this.#network.delayOfMs(this.#forward), () => {
      this.#draining = false;
      if (this.#network.isCut(this.#forward)) return;
      const stuck = this.#stuck;
      this.#stuck = [];
      for (const arrive of stuck) arrive();
    });
  }

  /** Closes the dialling side. */
  closeFrom(): void {
    if (!this.fromOpen) return;
    this.fromOpen = false;
    this.#stall?.cancel();
    this.#network.carry(this.from.self, this.to.self, () => this.to.clock.run(() => this.to.inboundEnded(this)));
    if (!this.toOpen) this.#network.unregister(this);
  }

  /** Closes the accepting side. */
  closeTo(): void {
    if (!this.toOpen) return;
    this.toOpen = false;
    if (this.fromOpen) this.#notifyFrom();
    else this.#network.unregister(this);
  }

  /** Closes both sides immediately, dropping frames in flight. */
  abort(): void {
    this.to.clock.run(() => this.to.dropInbound(this));
    this.from.clock.run(() => this.from.outboundEnded(this));
  }

  #notifyFrom(): void {
    this.#network.carry(this.to.self, this.from.self, () => this.from.clock.run(() => this.from.outboundEnded(this)));
  }

  /** Times the connection out if the peer stays unresponsive. */
  #watchStall(): void {
    if (this.#stall !== null || !this.#silent()) return;
    this.#stall = this.from.clock.after(DEFAULT_LIMITS.stallMs, () => {
      this.#stall = null;
      if (this.fromOpen && this.#silent()) this.from.outboundEnded(this);
    });
  }

  #silent(): boolean {
    return this.#network.isCut(this.#forward) || this.#network.isCut(this.#back) || this.to.clock.paused;
  }
}

const asBuffer = (bytes: Uint8Array): Buffer =>
  Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);

function limitOf(channel: Channel): number {
  const { raftBytes, rpcBytes, snapshotBytes } = DEFAULT_LIMITS.queue;
  return [raftBytes, rpcBytes, snapshotBytes][channel]!;
}
