/** Manages a leader's outgoing snapshots: at most one per follower, with backoff between attempts. */
import { type Index, isMember, type NodeId, type ReplicaId, type Term } from '../../core/index.ts';
import type { StateEngine } from '../../ports.ts';
import { type AppliedMeta, AppliedState, decodeMeta, META_KEY } from '../apply/applied-state.ts';
import type { Applier } from '../apply/applier.ts';
import { asError, isCorruption } from '../context/corruption.ts';
import type { ReplicaContext } from '../context/replica-context.ts';
import type { CatchUpTracker } from './catch-up-tracker.ts';
import { filesFailure, type SnapshotFrame, type StreamFailure } from './snapshot-codec.ts';
import { startSnapshotJob } from './snapshot-job.ts';
import { type SnapshotProgress, SnapshotSender } from './snapshot-sender.ts';
import { fileSource, rowSource, type SnapshotSource } from './snapshot-source.ts';

/** One attempt to send `engine` to the replica `to` on `node`. */
interface Transfer {
  readonly to: ReplicaId;
  readonly node: NodeId;
  readonly engine: StateEngine;
}

interface OpenSnapshot {
  readonly source: SnapshotSource;
  /** From the snapshot's own meta row, because the engine can be ahead of the last write that resolved. */
  readonly readMeta: () => Promise<AppliedMeta | null>;
}

interface RecentAttempts {
  readonly streams: number;
  readonly lastMs: number;
}

/** Further attempts back off: a follower that keeps needing snapshots probably cannot store or open them. */
const IMMEDIATE_ATTEMPTS = 2;
const BACKOFF_MS = { first: 250, max: 5_000 };
const BACKOFF_RESET_MS = 30_000;

/**
 * Large snapshots that a node sends to the voters on one peer at a time. More would share the same link, take longer
 * each, time out behind each other, and retain their logs all the while. The controller limits those for learners.
 */
const LARGE_PER_PEER = 2;
const LARGE_BYTES = 1024 * 1024;

/** After this many failures with files, rows are sent. They are slower, but need no checkpoint and less disk space. */
const FILE_ATTEMPTS = 2;
/** Larger files are mostly garbage, as after a mass deletion or a split into many shards. Rows leave that behind. */
const maxFileBytes = (stateBytes: number): number => 4 * stateBytes + 16 * 1024 * 1024;

/** Stream ids grow with the term, so that a receiver can recognize the newest stream. */
const STREAMS_PER_TERM = 2 ** 20;

export class SnapshotSenders {
  readonly #context: ReplicaContext;
  readonly #applier: Applier;
  readonly #catchUps: CatchUpTracker;
  readonly #senders = new Map<ReplicaId, SnapshotSender>();
  readonly #starting = new Set<ReplicaId>();
  readonly #large: Map<string, NodeId>;
  readonly #attempts = new Map<ReplicaId, RecentAttempts>();
  /** Since each follower's last complete snapshot. */
  readonly #fileFailures = new Map<ReplicaId, number>();
  /** Pending work on checkpoints. Never rejects. */
  #background: Promise<unknown> = Promise.resolve();
  #lastStream = 0;

  /** @param large The destinations of the node's large snapshots, by group and follower. */
  constructor(context: ReplicaContext, applier: Applier, catchUps: CatchUpTracker, large: Map<string, NodeId>) {
    this.#large = large;
    this.#context = context;
    this.#applier = applier;
    this.#catchUps = catchUps;
  }

  /** Starts sending a snapshot, unless one is in flight or the follower has to wait. */
  start(to: ReplicaId, node: NodeId): void {
    if (this.#senders.has(to) || this.#starting.has(to) || !this.#catchUps.isSnapshotUseful(to)) return;
    const isQueued = [...this.#large.values()].filter((peer) => peer === node).length >= LARGE_PER_PEER;
    const isLarge = this.#isLargeForVoter(to);
    if ((isLarge && isQueued) || !this.#mayStart(to)) return;
    const { engine, written } = this.#applier.state.rows;
    if (isLarge) this.#large.set(this.#keyOf(to), node);
    this.#catchUps.snapshotStarted(to, written.index);
    this.#starting.add(to);
    const transfer = { to, node, engine };
    const usesFiles = this.#mayUseFiles(transfer);
    const started = this.#start(transfer, usesFiles)
      .catch((error: unknown) => {
        if (!usesFiles || isCorruption(error)) this.#applier.engineFailed(engine, asError(error));
        else this.#report(transfer, written.index, filesFailure(asError(error)));
      })
      .finally(() => {
        this.#starting.delete(to);
        if (!this.#senders.has(to)) this.#large.delete(this.#keyOf(to));
      });
    if (usesFiles) this.#inBackground(started);
  }

  async #start(transfer: Transfer, usesFiles: boolean): Promise<void> {
    const { to, engine } = transfer;
    const { core, lifecycle } = this.#context;
    const { source, readMeta } = usesFiles ? await this.#openFiles(engine) : this.#openRows(engine);
    try {
      const meta = await readMeta();
      if (meta === null || core.role !== 'leader' || !lifecycle.active) return;
      // The engine may lag the change that added `to`, which ignores a snapshot that does not list it.
      if (isMember(meta.conf, to)) this.#send(transfer, source, meta);
      else this.#report(transfer, meta.index, { reason: "snapshot predates the replica's membership; will retry" });
    } finally {
      if (!this.#senders.has(to)) await source.close();
    }
  }

  #mayUseFiles({ to }: Transfer): boolean {
    const { settings, maySendFiles } = this.#context.environment;
    const hasFailed = (this.#fileFailures.get(to) ?? 0) >= FILE_ATTEMPTS;
    return this.#stateBytes() > settings.maxRowSnapshotBytes && !hasFailed && maySendFiles();
  }

  async #openFiles(engine: StateEngine): Promise<OpenSnapshot> {
    const files = await this.#context.environment.engines.exportFiles(engine, META_KEY);
    const rowCount = this.#applier.state.machine.rowCount?.() ?? 0;
    if (files.totalBytes <= maxFileBytes(this.#stateBytes()))
      return { source: fileSource(files, rowCount), readMeta: async () => (files.row ? decodeMeta(files.row) : null) };
    await files.close();
    return this.#openRows(engine);
  }

  #openRows(engine: StateEngine): OpenSnapshot {
    const view = engine.snapshot();
    return { source: rowSource(view, this.#applier.state.machine), readMeta: () => AppliedState.readMetaOf(view) };
  }

  #stateBytes(): number {
    return this.#applier.state.machine.sizeBytes?.() ?? 0;
  }

  #keyOf(to: ReplicaId): string {
    return `${this.#context.group}/${this.#context.id}/${to}`;
  }

  #isLargeForVoter(to: ReplicaId): boolean {
    const isLearner = this.#context.core.conf.learners.some(({ id }) => id === to);
    return !isLearner && this.#stateBytes() > LARGE_BYTES;
  }

  #mayStart(to: ReplicaId): boolean {
    const nowMs = this.#context.environment.clock.monotonicMs();
    const { streams, lastMs } = this.#attempts.get(to) ?? { streams: 0, lastMs: 0 };
    const elapsedMs = nowMs - lastMs;
    const backoffMs =
      streams < IMMEDIATE_ATTEMPTS
        ? 0
        : Math.min(BACKOFF_MS.max, BACKOFF_MS.first * 2 ** (streams - IMMEDIATE_ATTEMPTS));
    if (elapsedMs < backoffMs) return false;
    this.#attempts.set(to, { streams: elapsedMs > BACKOFF_RESET_MS ? 1 : streams + 1, lastMs: nowMs });
    return true;
  }

  #send(transfer: Transfer, source: SnapshotSource, meta: AppliedMeta): void {
    const { to, node, engine } = transfer;
    const { core, group, id: from, environment, event } = this.#context;
    const { encoding, totalBytes: bytes } = source;
    this.#catchUps.snapshotStarted(to, meta.index);
    event('info', `sending a snapshot at index ${meta.index} to ${node}`, { encoding, bytes });
    const sender = new SnapshotSender({
      group,
      from,
      to: { node, replica: to },
      stream: this.#nextStream(core.term),
      leaderTerm: core.term,
      meta,
      source,
      job: startSnapshotJob(this.#context, to, () => this.#catchUps.isOutrun(to)),
      clock: environment.clock,
      send: (peer, frame) => environment.sendSnapshot(peer, frame, group),
      cancelReason: () => (encoding === 'files' ? this.#reasonToReleaseFiles(transfer) : null),
      failed: (error) => this.#applier.engineFailed(engine, error),
      advanced: (acknowledged) => this.#catchUps.snapshotAdvanced(to, acknowledged),
      done: (failure) => {
        this.#large.delete(this.#keyOf(to));
        this.#senders.delete(to);
        this.#inBackground(source.close());
        this.#report(transfer, meta.index, failure);
      },
    });
    this.#senders.set(to, sender);
  }

  #reasonToReleaseFiles({ to }: Transfer): string | null {
    const { core, environment } = this.#context;
    if (!isMember(core.conf, to)) return 'the replica has left the group';
    return environment.maySendFiles() ? null : 'disk space is short; will send rows';
  }

  /** `at` is the snapshot's index. */
  #report({ to, node, engine }: Transfer, at: Index, failure: StreamFailure | null): void {
    const { core, environment, lifecycle, event, schedule } = this.#context;
    if (!lifecycle.active) return;
    const ok = failure === null;
    environment.stats.snapshots[ok ? 'sent' : 'failed']++;
    event(ok ? 'info' : 'warn', `snapshot to ${node}: ${failure?.reason ?? 'completed'}`);
    if (ok) this.#fileFailures.delete(to);
    else this.#catchUps.snapshotFailed(to);
    if (failure?.filesFailed) this.#fileFailures.set(to, (this.#fileFailures.get(to) ?? 0) + 1);
    if (failure?.file !== undefined) this.#inBackground(this.#checkOwnFile(engine, failure.file));
    core.reportSnapshot(to, ok, at);
    schedule();
  }

  /** The receiver's disk or memory may be at fault, so this replica stops only if its own file is corrupt too. */
  async #checkOwnFile(engine: StateEngine, file: string): Promise<void> {
    try {
      await this.#context.environment.engines.checkFile(engine, file);
    } catch (error) {
      if (!isCorruption(error)) throw error;
      this.#applier.engineFailed(engine, error);
    }
  }

  #inBackground(work: Promise<void>): void {
    const done = work.catch((err: unknown) => this.#context.event('warn', 'cleanup after a snapshot failed', { err }));
    this.#background = this.#background.then(() => done);
  }

  /** Resolves when all checkpoints are deleted. Call it after `abortAll`, on a stopped replica. */
  settled(): Promise<unknown> {
    return this.#background;
  }

  #nextStream(leaderTerm: Term): number {
    this.#lastStream = Math.max(this.#lastStream, leaderTerm * STREAMS_PER_TERM) + 1;
    return this.#lastStream;
  }

  progress(to: ReplicaId): SnapshotProgress | null {
    return this.#senders.get(to)?.progress ?? null;
  }

  onFrame(frame: SnapshotFrame): void {
    this.#senders.get(frame.from)?.onFrame(frame);
  }

  abortAll(): void {
    for (const sender of [...this.#senders.values()]) sender.abort();
    this.#fileFailures.clear();
  }
}
