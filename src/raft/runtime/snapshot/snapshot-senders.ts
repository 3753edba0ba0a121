/** Manages a leader's outgoing snapshots: at most one per follower, with backoff between attempts. */
import { type Index, isMember, type NodeId, type ReplicaId, type Term } from '../../core/index.js';
import type { EngineSnapshot, StateEngine } from '../../ports.js';
import { type AppliedMeta, AppliedState, isRuntimeRow } from '../apply/applied-state.js';
import type { Applier } from '../apply/applier.js';
import { asError } from '../context/corruption.js';
import type { ReplicaContext } from '../context/replica-context.js';
import type { CatchUpTracker } from './catch-up-tracker.js';
import type { SnapshotFrame } from './snapshot-codec.js';
import { startSnapshotJob } from './snapshot-job.js';
import { SnapshotSender } from './snapshot-sender.js';

interface OutgoingSnapshot {
  readonly snapshot: EngineSnapshot;
  readonly meta: AppliedMeta;
  readonly leaderTerm: Term;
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
  #lastStream = 0;

  /** @param large The destinations of the node's large snapshots, by group and follower. */
  constructor(context: ReplicaContext, applier: Applier, catchUps: CatchUpTracker, large: Map<string, NodeId>) {
    this.#large = large;
    this.#context = context;
    this.#applier = applier;
    this.#catchUps = catchUps;
  }

  /**
   * Starts sending a snapshot, unless one is in flight or the follower has to wait. The index comes from the snapshot's
   * own meta row, because the engine can be ahead of the last write that resolved.
   */
  start(to: ReplicaId, node: NodeId): void {
    if (this.#senders.has(to) || this.#starting.has(to) || !this.#catchUps.isSnapshotUseful(to)) return;
    const isQueued = [...this.#large.values()].filter((peer) => peer === node).length >= LARGE_PER_PEER;
    const isLarge = this.#isLargeForVoter(to);
    if ((isLarge && isQueued) || !this.#mayStart(to)) return;
    const { engine, written } = this.#applier.state.rows;
    const snapshot = engine.snapshot();
    if (isLarge) this.#large.set(this.#keyOf(to), node);
    this.#catchUps.snapshotStarted(to, written.index);
    this.#starting.add(to);
    AppliedState.readMetaOf(snapshot)
      .then((meta) => {
        this.#starting.delete(to);
        const { core, lifecycle } = this.#context;
        if (meta === null || core.role !== 'leader' || !lifecycle.active) return snapshot.close();
        // The engine may lag the change that added `to`, which ignores a snapshot that does not list it.
        if (!isMember(meta.conf, to)) {
          this.#report(to, node, meta.index, false, "snapshot predates the replica's membership; will retry");
          return snapshot.close();
        }
        this.#send(to, node, engine, { snapshot, meta, leaderTerm: core.term });
        return undefined;
      })
      .catch((error: unknown) => {
        this.#starting.delete(to);
        snapshot.close().catch(() => undefined);
        this.#applier.engineFailed(engine, asError(error));
      })
      .finally(() => {
        if (!this.#senders.has(to) && !this.#starting.has(to)) this.#large.delete(this.#keyOf(to));
      });
  }

  #keyOf(to: ReplicaId): string {
    return `${this.#context.group}/${this.#context.id}/${to}`;
  }

  #isLargeForVoter(to: ReplicaId): boolean {
    const isLearner = this.#context.core.conf.learners.some(({ id }) => id === to);
    return !isLearner && (this.#applier.state.machine.sizeBytes?.() ?? 0) > LARGE_BYTES;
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

  #send(to: ReplicaId, node: NodeId, engine: StateEngine, outgoing: OutgoingSnapshot): void {
    const { group, id: from, environment, event } = this.#context;
    const { machine } = this.#applier.state;
    this.#catchUps.snapshotStarted(to, outgoing.meta.index);
    event('info', `sending a snapshot at index ${outgoing.meta.index} to ${node}`);
    const sender = new SnapshotSender({
      group,
      from,
      to: { node, replica: to },
      stream: this.#nextStream(outgoing.leaderTerm),
      ...outgoing,
      job: startSnapshotJob(this.#context, to, () => this.#catchUps.isOutrun(to)),
      clock: environment.clock,
      send: (peer, frame) => environment.sendSnapshot(peer, frame, group),
      checkRow: ({ key, value }) => (isRuntimeRow(key) ? null : machine.checkRow(key, value)),
      constantRows: machine.constantRows,
      includes: machine.snapshotFilter?.(),
      failed: (error) => this.#applier.engineFailed(engine, error),
      advanced: (bytes) => this.#catchUps.snapshotAdvanced(to, bytes),
      done: (ok, reason) => {
        this.#large.delete(this.#keyOf(to));
        this.#senders.delete(to);
        this.#report(to, node, outgoing.meta.index, ok, reason);
      },
    });
    this.#senders.set(to, sender);
  }

  /** `at` is the snapshot's index. */
  #report(to: ReplicaId, node: NodeId, at: Index, ok: boolean, reason: string): void {
    const { core, environment, lifecycle, event, schedule } = this.#context;
    if (!lifecycle.active) return;
    environment.stats.snapshots[ok ? 'sent' : 'failed']++;
    event(ok ? 'info' : 'warn', `snapshot to ${node}: ${reason}`);
    if (!ok) this.#catchUps.snapshotFailed(to);
    core.reportSnapshot(to, ok, at);
    schedule();
  }

  #nextStream(leaderTerm: Term): number {
    this.#lastStream = Math.max(this.#lastStream, leaderTerm * STREAMS_PER_TERM) + 1;
    return this.#lastStream;
  }

  /** Acknowledged frames of the snapshot in flight to `to`, or 0 if there is none. */
  acknowledged(to: ReplicaId): number {
    return this.#senders.get(to)?.acknowledged ?? 0;
  }

  onFrame(frame: SnapshotFrame): void {
    this.#senders.get(frame.from)?.onFrame(frame);
  }

  abortAll(): void {
    for (const sender of [...this.#senders.values()]) sender.abort();
  }
}
