/**
 * Receives a snapshot stream into a new engine, and hands it to `SnapshotInstaller` once it is complete, verified and
 * flushed. Engine operations run serially. Out-of-order frames within the window are buffered.
 */
import { crc32c } from 'node:zlib';
import type { NodeId, ReplicaId, SnapshotMeta, Term } from '../../core/index.ts';
import type { Clock, FileImport, StateEngine, StateEngines, Timer, Work } from '../../ports.ts';
import { AppliedState } from '../apply/applied-state.ts';
import { asError } from '../context/corruption.ts';
import {
  bytesOfRows,
  encodeSnapshotFrame,
  filesFailure,
  IDLE_TIMEOUT_MS,
  type SnapshotFrame,
  type StreamFailure,
  unpackRows,
  WINDOW_FRAMES,
} from './snapshot-codec.ts';

export type BeginFrame = SnapshotFrame & { kind: 'begin' };

export interface StagedSnapshot {
  readonly meta: SnapshotMeta;
  readonly leaderTerm: Term;
  readonly from: ReplicaId;
  readonly engineName: string;
  readonly engine: StateEngine;
}

/** Longer than the sender's timeout. */
const idleTimeoutMs = ({ fileBytes }: Stream): number => IDLE_TIMEOUT_MS[fileBytes === null ? 'rows' : 'files'] + 5_000;

interface SnapshotReceiverOptions {
  readonly clock: Clock;
  readonly replica: ReplicaId;
  readonly engines: StateEngines;
  readonly newEngineName: () => string;
  readonly send: (to: NodeId, frame: Buffer) => boolean;
  /** Takes ownership of the engine. Resolves once the snapshot has been offered to the core or dropped. */
  readonly staged: (snapshot: StagedSnapshot) => Promise<void>;
  /** If the replica already has the snapshot's state, tells the leader so and returns true. */
  readonly skipIfObsolete: (begin: BeginFrame) => boolean;
  readonly charge: (work: Work) => void;
  readonly event: (text: string) => void;
  /** Called if an engine cannot be closed or removed. */
  readonly failed: (error: Error) => void;
}

interface Stream {
  readonly id: number;
  readonly fromNode: NodeId;
  readonly from: ReplicaId;
  readonly meta: SnapshotMeta;
  readonly leaderTerm: Term;
  readonly engineName: string;
  /** The announced size of the files, or null if the stream has rows. */
  readonly fileBytes: number | null;
  files: FileImport | null;
  engine: StateEngine | null;
  /** The next frame to process. Frames before `done` are written. */
  next: number;
  done: number;
  readonly early: Map<number, SnapshotFrame>;
  rowCount: number;
  crc: number;
  lastFrameMs: number;
  /** The stream is complete and `staged` owns the engine. */
  handedOver: boolean;
}

export class SnapshotReceiver {
  readonly #options: SnapshotReceiverOptions;
  #stream: Stream | null = null;
  /** Highest stream id seen. Ids grow with each attempt and each term. */
  #newest = 0;
  #work: Promise<void> = Promise.resolve();
  #idleTimer: Timer | null = null;
  #closed = false;

  constructor(options: SnapshotReceiverOptions) {
    this.#options = options;
  }

  get receiving(): boolean {
    return this.#stream !== null && !this.#stream.handedOver;
  }

  onFrame(fromNode: NodeId, frame: SnapshotFrame): void {
    if (this.#closed || frame.to !== this.#options.replica) return;
    // A delayed duplicate must not replace a newer stream.
    if (frame.kind === 'begin' && frame.stream > this.#newest) {
      if (this.#options.skipIfObsolete(frame))
        return this.#reject(fromNode, frame, { reason: 'the replica already has this state' });
      this.#begin(fromNode, frame);
    }
    const stream = this.#stream;
    if (stream === null || stream.id !== frame.stream) {
      this.#reject(fromNode, frame, { reason: 'unknown stream' });
      return;
    }
    stream.lastFrameMs = this.#options.clock.monotonicMs();
    if (frame.seq < stream.next) {
      // Acknowledge duplicates even during a write, to keep the sender from timing out.
      this.#ack(stream, frame);
    } else if (frame.seq < stream.next + WINDOW_FRAMES) {
      stream.early.set(frame.seq, frame);
      // Frames arrive in order, so a gap means loss.
      if (!stream.early.has(stream.next)) this.#ack(stream, frame, frame.seq);
      this.#processNext(stream);
    }
  }

  #begin(fromNode: NodeId, frame: BeginFrame): void {
    const { index, term, conf } = frame;
    const old = this.#stream;
    this.#newest = frame.stream;
    this.#stream = {
      id: frame.stream,
      fromNode,
      from: frame.from,
      meta: { index, term, conf },
      leaderTerm: frame.leaderTerm,
      engineName: this.#options.newEngineName(),
      fileBytes: frame.fileBytes ?? null,
      files: null,
      engine: null,
      // `begin` is acknowledged immediately. Opening the engine can be slow and waits for the next frame.
      next: 1,
      done: 1,
      early: new Map(),
      rowCount: 0,
      crc: 0,
      lastFrameMs: this.#options.clock.monotonicMs(),
      handedOver: false,
    };
    this.#armIdleTimer(idleTimeoutMs(this.#stream));
    if (old !== null) this.#enqueue(() => this.#discard(old));
  }

  /** Discards a stream whose sender has stopped, since a partial snapshot can use a lot of disk space. */
  #armIdleTimer(waitMs: number): void {
    this.#idleTimer?.cancel();
    this.#idleTimer = this.#options.clock.after(waitMs, () => {
      this.#idleTimer = null;
      const stream = this.#stream;
      if (this.#closed || stream === null || stream.handedOver) return;
      const leftMs = stream.lastFrameMs + idleTimeoutMs(stream) - this.#options.clock.monotonicMs();
      if (leftMs > 0) return this.#armIdleTimer(leftMs);
      this.#abort(stream, 'timed out');
    });
  }

  /** Aborts a stream from a leader of an earlier term, which the core would reject anyway. */
  enterTerm(term: Term): void {
    const stream = this.#stream;
    if (this.#closed || stream === null || stream.handedOver || stream.leaderTerm >= term) return;
    this.#abort(stream, 'is no longer the leader');
  }

  #abort(stream: Stream, reason: string): void {
    this.#options.event(`snapshot aborted: sender ${reason}`);
    this.#stream = null;
    this.#enqueue(() => this.#discard(stream));
  }

  /** Processes the next frame if it has arrived and the previous one is written. */
  #processNext(stream: Stream): void {
    if (stream.next > stream.done) return;
    const frame = stream.early.get(stream.next);
    if (frame === undefined) return;
    stream.early.delete(stream.next);
    stream.next++;
    this.#enqueue(async () => {
      if (this.#closed || this.#stream !== stream) return;
      const failure = await this.#writeFrame(stream, frame);
      if (this.#closed || this.#stream !== stream) return;
      if (failure === null) this.#onWritten(stream, frame);
      else await this.#fail(stream, frame, failure);
    });
  }

  /** Returns null on success. */
  async #writeFrame(stream: Stream, frame: SnapshotFrame): Promise<StreamFailure | null> {
    if (frame.kind === 'begin') return { reason: 'unexpected begin frame' };
    if (frame.kind === 'rows' && frame.rows.length > 0) stream.crc = crc32c(frame.rows, stream.crc);
    if (frame.kind === 'end' && (frame.rowCount !== stream.rowCount || frame.crc !== stream.crc))
      return { reason: 'row count or checksum mismatch' };
    if (stream.fileBytes !== null) return this.#writeFiles(stream, frame).then(() => null, filesFailure);
    const reason = await this.#writeRows(stream, frame).catch((error) => `writing the snapshot failed: ${error}`);
    return reason === null ? null : { reason };
  }

  async #writeFiles(stream: Stream, frame: SnapshotFrame): Promise<void> {
    stream.files ??= await this.#options.engines.importFiles(stream.engineName, stream.fileBytes!);
    if (frame.kind === 'rows' && frame.rows.length > 0) {
      this.#options.charge({ rows: 0, bytes: frame.rows.length });
      await stream.files.write(frame.rows);
    } else if (frame.kind === 'end') {
      stream.engine = await stream.files.finish();
      // An engine repairs a damaged log by dropping its end, which leaves a valid but older state.
      const index = AppliedState.readMeta(stream.engine)?.index ?? 0;
      if (index !== stream.meta.index) throw new Error(`they are at index ${index} instead of ${stream.meta.index}`);
    }
  }

  /** Returns the reason to reject the frame, or null. */
  async #writeRows(stream: Stream, frame: SnapshotFrame): Promise<string | null> {
    stream.engine ??= await this.#options.engines.open(stream.engineName);
    // The partial snapshot is deleted at once, because the other replicas need its space.
    if (stream.engine.full) return 'the disk is full';
    if (frame.kind === 'rows') {
      const rows = unpackRows(frame.rows);
      if (rows === null) return 'malformed rows';
      stream.rowCount += rows.length;
      this.#options.charge({ rows: rows.length, bytes: bytesOfRows(rows) });
      await stream.engine!.write(rows);
    } else if (frame.kind === 'end') {
      // The rows must be durable before the snapshot replaces the log (dissertation section 5.1). Otherwise a power cut
      // could leave the replica with neither the entries that it has acknowledged nor their effects.
      await stream.engine!.flush();
    }
    return null;
  }

  #onWritten(stream: Stream, frame: SnapshotFrame): void {
    if (frame.kind === 'end') {
      const { meta, leaderTerm, from, engineName } = stream;
      stream.handedOver = true;
      stream.early.clear();
      // Acknowledge only afterwards. Otherwise the leader would probe the old log and send another snapshot.
      void this.#options.staged({ meta, leaderTerm, from, engineName, engine: stream.engine! }).then(() => {
        stream.done = stream.next;
        if (!this.#closed && this.#stream === stream) this.#ack(stream, frame);
      });
    } else {
      stream.done = stream.next;
      this.#ack(stream, frame);
      this.#processNext(stream);
    }
  }

  async #fail(stream: Stream, frame: SnapshotFrame, failure: StreamFailure): Promise<void> {
    this.#stream = null;
    this.#reject(stream.fromNode, frame, failure);
    await this.#discard(stream);
  }

  async #discard(stream: Stream): Promise<void> {
    if (stream.handedOver) return;
    const engine = stream.engine;
    stream.engine = null;
    if (engine !== null) await engine.close();
    else await stream.files?.abort();
    await this.#options.engines.remove(stream.engineName);
  }

  #enqueue(work: () => Promise<void>): void {
    this.#work = this.#work.then(work).catch((error: unknown) => {
      this.#options.failed(asError(error));
    });
  }

  #ack(stream: Stream, frame: SnapshotFrame, early?: number): void {
    this.#reply(stream.fromNode, frame, {
      kind: 'ack',
      seq: stream.done - 1,
      ...(early === undefined ? {} : { early }),
    });
  }

  #reject(to: NodeId, frame: SnapshotFrame, failure: StreamFailure): void {
    this.#options.event(`snapshot rejected: ${failure.reason}`);
    this.#reply(to, frame, { kind: 'refuse', ...failure, seq: frame.seq });
  }

  #reply(
    to: NodeId,
    frame: SnapshotFrame,
    body: { kind: 'ack'; seq: number; early?: number } | ({ kind: 'refuse'; seq: number } & StreamFailure),
  ): void {
    const { group, from, stream } = frame;
    this.#options.send(to, encodeSnapshotFrame({ group, from: this.#options.replica, to: from, stream, ...body }));
  }

  /** Stops receiving and deletes any partial snapshot. */
  async close(): Promise<void> {
    this.#closed = true;
    this.#idleTimer?.cancel();
    const stream = this.#stream;
    if (stream !== null) this.#enqueue(() => this.#discard(stream));
    await this.#work;
  }
}
