/**
 * Streams an engine snapshot to one follower, with a sliding window of pages and go-back-N retransmission.
 *
 * The retransmission timeout is twice the time the last acknowledgement took, and doubles on each retry, because early
 * retransmissions would starve new pages on a slow link. Once it is above the minimum, only the oldest frame and the
 * `end` frame are resent; the latter lets the receiver report other gaps. A slow receiver is tolerated indefinitely;
 * only a silent one fails the stream.
 */
import { crc32c } from '@node-rs/crc32';
import type { ConfState, GroupId, Index, NodeId, ReplicaId, Term } from '../../core/index.js';
import type { Clock, EngineRange, EngineRow, EngineSnapshot, ThrottledJob, Timer } from '../../ports.js';
import { ROWS_END } from '../apply/applied-state.js';
import { asError, ReplicaCorruptError } from '../context/corruption.js';
import {
  bytesOfRows,
  encodeSnapshotFrame,
  type FrameHeader,
  packRows,
  type SnapshotFrame,
  WINDOW_FRAMES,
} from './snapshot-codec.js';

const PAGE_BYTES = 256 * 1024;
const PAGE_ROWS = 4096;
const RESEND_MS = 500;
/** Must stay well below the receiver's idle timeout. */
const MAX_RESEND_MS = 7_500;
const IDLE_TIMEOUT_MS = 15_000;

interface SnapshotSenderOptions {
  readonly group: GroupId;
  readonly from: ReplicaId;
  readonly to: { readonly node: NodeId; readonly replica: ReplicaId };
  readonly stream: number;
  readonly meta: { readonly index: Index; readonly term: Term; readonly conf: ConfState };
  readonly leaderTerm: Term;
  readonly snapshot: EngineSnapshot;
  readonly job: ThrottledJob | null;
  readonly clock: Clock;
  readonly send: (to: NodeId, frame: Buffer) => boolean;
  /** See `StateMachine.checkRow`. */
  readonly checkRow: (row: EngineRow) => string | null;
  /** See `StateMachine.snapshotFilter`. */
  readonly includes?: ((row: EngineRow) => boolean) | undefined;
  /** See `StateMachine.constantRows`. */
  readonly constantRows?: EngineRange | undefined;
  /** Called after `done` if a row is corrupt or unreadable. */
  readonly failed: (error: Error) => void;
  /** Called with the size of each frame that the receiver acknowledges. */
  readonly advanced: (bytes: number) => void;
  readonly done: (ok: boolean, reason: string) => void;
}

type Body<F = SnapshotFrame> = F extends unknown ? Omit<F, keyof FrameHeader> : never;

export class SnapshotSender {
  readonly #options: SnapshotSenderOptions;
  readonly #unacked: { readonly seq: number; readonly frame: Buffer }[] = [];
  #nextSeq = 0;
  #cursor: Buffer = Buffer.from([0x00]);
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
    this.#push({ kind: 'begin', index, term, conf, leaderTerm: options.leaderTerm });
    this.#fill();
  }

  /** Number of acknowledged frames. */
  get acknowledged(): number {
    return this.#nextSeq - this.#unacked.length;
  }

  #push(body: Body): void {
    const { group, from, to, stream } = this.#options;
    const seq = this.#nextSeq++;
    const frame = encodeSnapshotFrame({ group, from, to: to.replica, stream, seq, ...body } as SnapshotFrame);
    if (this.#unacked.length === 0) this.#progressAtMs = this.#options.clock.monotonicMs();
    this.#unacked.push({ seq, frame });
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
      .then((rows) => {
        this.#reading = false;
        if (!this.#finished) this.#sendPage(rows);
      })
      .catch((error: unknown) => {
        // Finishing closes the snapshot, which can fail a read in flight.
        if (this.#finished) return;
        this.#fail(`reading the snapshot failed: ${String(error)}`, asError(error));
      });
  }

  async #readPage(): Promise<EngineRow[]> {
    const { snapshot, job, constantRows } = this.#options;
    const { rows: limit, bytes } = job?.step ?? { rows: PAGE_ROWS, bytes: PAGE_BYTES };
    const page = { gte: this.#cursor, maxBytes: Math.min(bytes, PAGE_BYTES), limit };
    const isConstant = constantRows && page.gte.compare(constantRows.gte) >= 0 && page.gte.compare(constantRows.lt) < 0;
    let rows = isConstant ? await snapshot.range({ ...constantRows, ...page }) : [];
    if (rows.length === 0) rows = await snapshot.range({ ...page, lt: ROWS_END });
    await job?.pace({ rows: rows.length, bytes: bytesOfRows(rows) });
    return rows;
  }

  #sendPage(rows: readonly EngineRow[]): void {
    const last = rows.at(-1);
    if (last === undefined) {
      this.#readAll = true;
      this.#push({ kind: 'end', rowCount: this.#rowCount, crc: this.#crc });
      return;
    }
    this.#cursor = Buffer.concat([last.key, Buffer.from([0])]);
    const page: EngineRow[] = [];
    for (const row of rows) {
      const fault = this.#options.checkRow(row);
      if (fault !== null) return this.#fail(`local row is corrupt: ${fault}`, new ReplicaCorruptError(fault));
      if (this.#options.includes?.(row) === false) continue;
      page.push(row);
    }
    const packed = packRows(page);
    if (page.length > 0) this.#crc = crc32c(packed, this.#crc);
    this.#rowCount += page.length;
    this.#push({ kind: 'rows', rows: packed });
    this.#fill();
  }

  onFrame(frame: SnapshotFrame): void {
    if (this.#finished || frame.stream !== this.#options.stream) return;
    if (frame.kind === 'refuse') {
      this.#finish(false, frame.reason);
      return;
    }
    if (frame.kind !== 'ack') return;
    const nowMs = this.#options.clock.monotonicMs();
    this.#ackedAtMs = nowMs;
    let moved = false;
    while (this.#unacked.length > 0 && this.#unacked[0]!.seq <= frame.seq) {
      this.#options.advanced(this.#unacked.shift()!.frame.length);
      moved = true;
    }
    if (frame.early !== undefined) this.#sendMissing(frame.early);
    if (!moved) return;
    this.#resendTimeoutMs = Math.min(MAX_RESEND_MS, Math.max(RESEND_MS, 2 * (nowMs - this.#progressAtMs)));
    this.#progressAtMs = nowMs;
    if (this.#readAll && this.#unacked.length === 0) this.#finish(true, 'completed');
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
    if (nowMs - this.#ackedAtMs >= IDLE_TIMEOUT_MS) {
      this.#finish(false, `no acknowledgement for ${IDLE_TIMEOUT_MS} ms`);
      return;
    }
    // Keeps both ends from timing out while the next page waits for the throttle.
    if (this.#unacked.length === 0 && nowMs - this.#ackedAtMs >= RESEND_MS)
      this.#push({ kind: 'rows', rows: packRows([]) });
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

  #fail(reason: string, error: Error): void {
    this.#finish(false, reason);
    this.#options.failed(error);
  }

  abort(): void {
    this.#finish(false, 'aborted');
  }

  #finish(ok: boolean, reason: string): void {
    if (this.#finished) return;
    this.#finished = true;
    this.#timer.cancel();
    this.#options.job?.cancel();
    this.#unacked.length = 0;
    void this.#options.snapshot.close().catch(() => undefined);
    this.#options.done(ok, reason);
  }
}
