/**
 * Streams an engine snapshot to one follower, with a sliding window of pages and go-back-N retransmission.
 *
 * The retransmission timeout is twice the time the last acknowledgement took, and doubles on each retry, because early
 * retransmissions would starve new pages on a slow link. Once it is above the minimum, only the oldest frame and the
 * `end` frame are resent; the latter lets the receiver report other gaps. A slow receiver is tolerated indefinitely;
 * only a silent one fails the stream.
 */
import { crc32c } from 'node:zlib';
import type { ConfState, GroupId, Index, NodeId, ReplicaId, Term } from '../../core/index.ts';
import type { Clock, ThrottledJob, Timer } from '../../ports.ts';
import { asError } from '../context/corruption.ts';
import {
  encodeSnapshotFrame,
  type FrameHeader,
  filesFailure,
  IDLE_TIMEOUT_MS,
  type SnapshotFrame,
  type StreamFailure,
  WINDOW_FRAMES,
} from './snapshot-codec.ts';
import type { SnapshotPage, SnapshotSource } from './snapshot-source.ts';

const RESEND_MS = 500;
/** Must stay well below the receiver's idle timeout. */
const MAX_RESEND_MS = 7_500;
/** The ETA follows the rate of this many ticks, because the throttle starts slowly and then adapts to the clients. */
const RATE_TICKS = 20;

export interface SnapshotProgress {
  /** Acknowledged frames, including those that only keep the stream alive. */
  readonly frames: number;
  /** Acknowledged bytes. At most `totalBytes`. */
  readonly bytes: number;
  /** Exact for files. For rows it is an estimate, which grows once it is exceeded. */
  readonly totalBytes: number;
  /** Null while nothing is being acknowledged, or the remainder is unknown. */
  readonly etaMs: number | null;
}

interface SnapshotSenderOptions {
  readonly group: GroupId;
  readonly from: ReplicaId;
  readonly to: { readonly node: NodeId; readonly replica: ReplicaId };
  readonly stream: number;
  readonly meta: { readonly index: Index; readonly term: Term; readonly conf: ConfState };
  readonly leaderTerm: Term;
  /** The caller closes it after `done`. */
  readonly source: SnapshotSource;
  readonly job: ThrottledJob | null;
  readonly clock: Clock;
  readonly send: (to: NodeId, frame: Buffer) => boolean;
  /** Polled. Returns a reason to end the stream, or null. */
  readonly cancelReason: () => string | null;
  /** Called after `done` if a row is corrupt or unreadable. */
  readonly failed: (error: Error) => void;
  /** Called with the size of each frame that the receiver acknowledges. */
  readonly advanced: (bytes: number) => void;
  /** Called once, with null if the receiver has the whole snapshot. */
  readonly done: (failure: StreamFailure | null) => void;
}

type Body<F = SnapshotFrame> = F extends unknown ? Omit<F, keyof FrameHeader> : never;

interface UnackedFrame {
  readonly seq: number;
  readonly frame: Buffer;
  readonly dataBytes: number;
  /** See `ThrottledJob.hold`. */
  readonly endStep: (() => void) | undefined;
}

export class SnapshotSender {
  readonly #options: SnapshotSenderOptions;
  readonly #unacked: UnackedFrame[] = [];
  #nextSeq = 0;
  #ackedBytes = 0;
  /** `#ackedBytes` at the recent ticks, oldest first. */
  #samples: { readonly atMs: number; readonly bytes: number }[];
  #rowCount = 0;
  #crc = 0;
  #readAll = false;
  #reading = false;
  #finished = false;
  #timer: Timer;
  #progressAtMs: number;
  #ackedAtMs: number;
  #resentAtMs = Number.NEGATIVE_INFINITY;
  /** Frames below this number were already resent in response to a gap report. */
  #missingTo = 0;
  #resendTimeoutMs = RESEND_MS;

  constructor(options: SnapshotSenderOptions) {
    this.#options = options;
    this.#progressAtMs = this.#ackedAtMs = options.clock.monotonicMs();
    this.#timer = options.clock.after(RESEND_MS, () => this.#tick());
    const { index, term, conf } = options.meta;
    const { encoding, totalBytes } = options.source;
    const files = encoding === 'files' && { fileBytes: totalBytes };
    this.#samples = [{ atMs: this.#ackedAtMs, bytes: 0 }];
    this.#push({ kind: 'begin', index, term, conf, leaderTerm: options.leaderTerm, ...files });
    this.#fill();
  }

  get progress(): SnapshotProgress {
    const { clock, source } = this.#options;
    const totalBytes = Math.max(source.totalBytes, source.encoding === 'rows' ? this.#ackedBytes : 0);
    const bytes = Math.min(this.#ackedBytes, totalBytes);
    const since = this.#samples[0]!;
    const msPerByte = (clock.monotonicMs() - since.atMs) / (bytes - since.bytes);
    const etaMs = bytes > since.bytes && bytes < totalBytes ? Math.ceil(msPerByte * (totalBytes - bytes)) : null;
    return { frames: this.#nextSeq - this.#unacked.length, bytes, totalBytes, etaMs };
  }

  #push(body: Body, endStep?: () => void): void {
    const { group, from, to, stream } = this.#options;
    const seq = this.#nextSeq++;
    const frame = encodeSnapshotFrame({ group, from, to: to.replica, stream, seq, ...body } as SnapshotFrame);
    if (this.#unacked.length === 0) this.#progressAtMs = this.#options.clock.monotonicMs();
    this.#unacked.push({ seq, frame, dataBytes: body.kind === 'rows' ? body.rows.length : 0, endStep });
    this.#send(frame);
  }

  /** Sends a copy, because the transport takes ownership and the frame may be resent. */
  #send(frame: Buffer): void {
    this.#options.send(this.#options.to.node, Buffer.from(frame));
  }

  #fill(): void {
    if (this.#reading || this.#readAll || this.#finished || this.#unacked.length >= WINDOW_FRAMES) return;
    this.#reading = true;
    this.#readPage()
      .then((page) => {
        this.#reading = false;
        if (!this.#finished) this.#sendPage(page);
      })
      .catch((error: unknown) => {
        // Finishing closes the snapshot, which can fail a read in flight.
        if (this.#finished) return;
        if (this.#options.source.encoding === 'files') return this.#finish(filesFailure(asError(error)));
        this.#finish({ reason: `reading the snapshot failed: ${String(error)}` });
        this.#options.failed(asError(error));
      });
  }

  async #readPage(): Promise<SnapshotPage> {
    const { source, job } = this.#options;
    const page = await source.read(job?.step);
    await job?.pace(page.work);
    return page;
  }

  #sendPage({ data, rowCount }: SnapshotPage): void {
    if (data === null) {
      this.#readAll = true;
      this.#push({ kind: 'end', rowCount: this.#rowCount, crc: this.#crc });
      return;
    }
    if (data.length > 0) this.#crc = crc32c(data, this.#crc);
    this.#rowCount += rowCount;
    this.#push({ kind: 'rows', rows: data }, this.#options.job?.hold());
    this.#fill();
  }

  onFrame(frame: SnapshotFrame): void {
    if (this.#finished || frame.stream !== this.#options.stream) return;
    if (frame.kind === 'refuse') {
      this.#finish(frame);
      return;
    }
    if (frame.kind !== 'ack') return;
    const nowMs = this.#options.clock.monotonicMs();
    this.#ackedAtMs = nowMs;
    let moved = false;
    while (this.#unacked.length > 0 && this.#unacked[0]!.seq <= frame.seq) {
      const acked = this.#unacked.shift()!;
      this.#ackedBytes += acked.dataBytes;
      acked.endStep?.();
      this.#options.advanced(acked.frame.length);
      moved = true;
    }
    if (frame.early !== undefined) this.#sendMissing(frame.early);
    if (!moved) return;
    this.#resendTimeoutMs = Math.min(MAX_RESEND_MS, Math.max(RESEND_MS, 2 * (nowMs - this.#progressAtMs)));
    this.#progressAtMs = nowMs;
    if (this.#readAll && this.#unacked.length === 0) this.#finish(null);
    else this.#fill();
  }

  /** Resends the frames before `early`, once each, although every later frame reports the same gap. */
  #sendMissing(early: number): void {
    for (const { seq, frame } of this.#unacked) {
      if (seq >= early) return;
      if (seq < this.#missingTo) continue;
      this.#missingTo = seq + 1;
      this.#send(frame);
    }
  }

  #tick(): void {
    if (this.#finished) return;
    const nowMs = this.#options.clock.monotonicMs();
    const idleMs = IDLE_TIMEOUT_MS[this.#options.source.encoding];
    const isSilent = nowMs - this.#ackedAtMs >= idleMs;
    const reason = isSilent ? `no acknowledgement for ${idleMs} ms` : this.#options.cancelReason();
    if (reason !== null) return this.#finish({ reason });
    this.#samples = [...this.#samples.slice(-RATE_TICKS), { atMs: nowMs, bytes: this.#ackedBytes }];
    // Keeps both ends from timing out while the next page waits for the throttle.
    if (this.#unacked.length === 0 && nowMs - this.#ackedAtMs >= RESEND_MS)
      this.#push({ kind: 'rows', rows: Buffer.alloc(0) });
    if (nowMs - Math.max(this.#progressAtMs, this.#resentAtMs) >= this.#resendTimeoutMs) this.#resend(nowMs);
    this.#timer = this.#options.clock.after(RESEND_MS, () => this.#tick());
  }

  #resend(nowMs: number): void {
    const all = this.#resendTimeoutMs === RESEND_MS;
    const last = this.#readAll ? this.#unacked.length - 1 : 0;
    for (const [i, { frame }] of this.#unacked.entries()) if (all || i === 0 || i === last) this.#send(frame);
    // Earlier retransmissions may have been lost too.
    this.#missingTo = 0;
    this.#resentAtMs = nowMs;
    this.#resendTimeoutMs = Math.min(MAX_RESEND_MS, 2 * this.#resendTimeoutMs);
  }

  abort(): void {
    this.#finish({ reason: 'aborted' });
  }

  #finish(failure: StreamFailure | null): void {
    if (this.#finished) return;
    this.#finished = true;
    this.#timer.cancel();
    this.#options.job?.cancel();
    this.#unacked.length = 0;
    this.#options.done(failure);
  }
}
