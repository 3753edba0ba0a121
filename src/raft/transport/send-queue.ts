/**
 * Bounded, prioritized queues of the frames for one peer. Raft and Rpc alternate in turns of one fragment's size.
 * Snapshot is sent when both are empty and its window allows, but gets at least one fragment per `SNAPSHOT_SHARE_BYTES`
 * of other traffic so that it cannot starve.
 */
import { Channel } from '../ports.ts';
import { FRAGMENT_BYTES, FRAGMENT_HEADER_BYTES, FRAGMENT_PAYLOAD_BYTES, writeFragment } from './wire-frame.ts';

export const SNAPSHOT_SHARE_BYTES = 1024 * 1024;

/** A lane's turn ends with the frame that reaches this size. */
const TURN_BYTES = FRAGMENT_BYTES;

/** Counted per frame, so that the limit also bounds a flood of tiny frames. */
const FRAME_OVERHEAD_BYTES = 64;

export interface QueueLimits {
  readonly raftBytes: number;
  readonly rpcBytes: number;
  readonly snapshotBytes: number;
}

export class SendQueue {
  readonly #raft: ChannelQueue;
  readonly #rpc: ChannelQueue;
  readonly #snapshot: ChannelQueue;
  #rpcTurn = false;
  /** Bytes sent in the current turn. */
  #turnBytes = 0;
  #sinceSnapshotBytes = 0;

  constructor(limits: QueueLimits) {
    this.#raft = new ChannelQueue(Channel.Raft, limits.raftBytes);
    this.#rpc = new ChannelQueue(Channel.Rpc, limits.rpcBytes);
    this.#snapshot = new ChannelQueue(Channel.Snapshot, limits.snapshotBytes);
  }

  /** Returns false if the queue is full. An empty lane accepts any frame. See `Transport.send`. */
  push(channel: Channel, frame: Uint8Array, lane: number | null = null): boolean {
    if (channel === Channel.Raft) return this.#raft.push(frame, lane);
    return channel === Channel.Rpc ? this.#rpc.push(frame, lane) : this.#snapshot.push(frame, lane);
  }

  get bytes(): number {
    return this.#raft.bytes + this.#rpc.bytes + this.#snapshot.bytes;
  }

  /** Makes partly sent frames start over, for a new connection. */
  rewind(): void {
    for (const channel of [this.#raft, this.#rpc, this.#snapshot]) channel.rewind();
  }

  clear(): void {
    this.#raft.clear();
    this.#rpc.clear();
    this.#snapshot.clear();
    this.#sinceSnapshotBytes = 0;
  }

  /**
   * Writes about `maxBytes` of fragments into `target` and returns their size. `credit` is the number of bytes left in
   * the snapshot window.
   */
  fill(target: Buffer, maxBytes: number, credit: number): number {
    const limit = Math.min(maxBytes, target.length);
    let at = 0;
    while (at < limit && target.length - at >= FRAGMENT_BYTES) {
      const queue = this.#next(credit - at);
      if (queue === null) break;
      const end = queue.writeFragment(target, at);
      if (queue === this.#snapshot) {
        this.#sinceSnapshotBytes = 0;
      } else {
        if (!this.#snapshot.empty) this.#sinceSnapshotBytes += end - at;
        this.#countTurn(queue === this.#rpc, end - at);
      }
      at = end;
    }
    return at;
  }

  /** Turns are measured in bytes, or each small Raft frame would wait behind 64 KiB of RPC data. */
  #countTurn(rpc: boolean, bytes: number): void {
    if (rpc !== this.#rpcTurn) this.#turnBytes = 0;
    this.#turnBytes += bytes;
    const over = this.#turnBytes >= FRAGMENT_BYTES;
    this.#rpcTurn = over ? !rpc : rpc;
    if (over) this.#turnBytes = 0;
  }

  #next(credit: number): ChannelQueue | null {
    if (!this.#snapshot.empty && this.#sinceSnapshotBytes >= SNAPSHOT_SHARE_BYTES) return this.#snapshot;
    const first = this.#rpcTurn ? this.#rpc : this.#raft;
    const second = this.#rpcTurn ? this.#raft : this.#rpc;
    if (!first.empty) return first;
    if (!second.empty) return second;
    return !this.#snapshot.empty && credit > 0 ? this.#snapshot : null;
  }
}

/** One channel's frames. Lanes are served round-robin at frame boundaries, so one group cannot block the rest. */
class ChannelQueue {
  readonly #channel: Channel;
  readonly #limitBytes: number;
  /** Frames without a lane. They wait only for a partly sent frame. */
  readonly #priority = new Lane();
  /** Non-empty lanes in round-robin order. */
  #lanes = new Map<number, Lane>();
  #lanesBytes = 0;
  /** Bytes sent in the current lane's turn. */
  #turnBytes = 0;

  constructor(channel: Channel, limitBytes: number) {
    this.#channel = channel;
    this.#limitBytes = limitBytes;
  }

  get empty(): boolean {
    return this.#priority.empty && this.#lanes.size === 0;
  }

  get bytes(): number {
    return this.#priority.bytes + this.#lanesBytes;
  }

  push(frame: Uint8Array, laneId: number | null): boolean {
    const bytes = frame.length + FRAME_OVERHEAD_BYTES;
    const lane = laneId === null ? this.#priority : (this.#lanes.get(laneId) ?? new Lane());
    const waitingBytes = laneId === null ? lane.bytes : this.#lanesBytes;
    if (!lane.empty && waitingBytes + bytes > this.#limitBytes) return false;
    lane.push(frame);
    if (laneId === null) return true;
    this.#lanes.set(laneId, lane);
    this.#lanesBytes += bytes;
    return true;
  }

  writeFragment(target: Buffer, at: number): number {
    const turn = this.#lanes.entries().next().value;
    // Frames of one channel must not interleave.
    if (turn === undefined || !(this.#priority.empty || turn[1].begun)) {
      return this.#priority.writeFragment(target, at, this.#channel);
    }
    const [laneId, lane] = turn;
    const beforeBytes = lane.bytes;
    const end = lane.writeFragment(target, at, this.#channel);
    this.#lanesBytes -= beforeBytes - lane.bytes;
    this.#turnBytes += end - at;
    if (lane.empty || (this.#turnBytes >= TURN_BYTES && !lane.begun)) this.#endTurn(laneId, lane);
    return end;
  }

  #endTurn(laneId: number, lane: Lane): void {
    this.#turnBytes = 0;
    // Replace the map rather than emptying it (docs/design/raft.md, "Garbage collection").
    if (this.#lanes.size === 1) this.#lanes = new Map();
    else this.#lanes.delete(laneId);
    if (!lane.empty) this.#lanes.set(laneId, lane);
  }

  rewind(): void {
    this.#priority.rewind();
    for (const lane of this.#lanes.values()) this.#lanesBytes += lane.rewind();
  }

  clear(): void {
    this.#priority.clear();
    this.#lanes.clear();
    this.#lanesBytes = 0;
    this.#turnBytes = 0;
  }
}

/** A FIFO queue of frames. */
class Lane {
  #frames: Uint8Array[] = [];
  #head = 0;
  /** Bytes of the first frame already sent. */
  #offset = 0;
  bytes = 0;

  get empty(): boolean {
    return this.#head === this.#frames.length;
  }

  get begun(): boolean {
    return this.#offset > 0;
  }

  push(frame: Uint8Array): void {
    this.#frames.push(frame);
    this.bytes += frame.length + FRAME_OVERHEAD_BYTES;
  }

  writeFragment(target: Buffer, at: number, channel: Channel): number {
    const frame = this.#frames[this.#head]!;
    const length = Math.min(frame.length - this.#offset, FRAGMENT_PAYLOAD_BYTES);
    const end = writeFragment(target, at, channel, frame, this.#offset, length);
    this.#offset += length;
    this.bytes -= end - at - FRAGMENT_HEADER_BYTES;
    if (this.#offset === frame.length) this.#shift();
    return end;
  }

  #shift(): void {
    this.bytes -= FRAME_OVERHEAD_BYTES;
    this.#offset = 0;
    this.#head++;
    if (this.#head === this.#frames.length) {
      this.#frames.length = 0;
      this.#head = 0;
    } else if (this.#head >= 1024) {
      this.#frames = this.#frames.slice(this.#head);
      this.#head = 0;
    } else {
      this.#frames[this.#head - 1] = NOTHING;
    }
  }

  /** Returns the number of bytes that are queued again. */
  rewind(): number {
    const sentBytes = this.#offset;
    this.#offset = 0;
    this.bytes += sentBytes;
    return sentBytes;
  }

  clear(): void {
    this.#frames = [];
    this.#head = 0;
    this.#offset = 0;
    this.bytes = 0;
  }
}

/** Replaces a sent frame so that it can be garbage collected. */
const NOTHING = new Uint8Array(0);
