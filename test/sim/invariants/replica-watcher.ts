/**
 * Detects which replicas changed in each event by comparing a few fields. Runs the invariants on those replicas, and
 * reports elections and commits to the nemesis.
 */
import type { Replica, StateMachine } from '../../../src/raft/index.ts';
import type { Invariant, ReplicaView } from './invariant.ts';

class Watched implements ReplicaView {
  readonly node: string;
  readonly group: number;
  readonly replica: Replica;
  #role = '';
  #term = -1;
  #commit = -1;
  #applied = -1;
  #last = -1;
  #conf = -1;
  #machine: StateMachine | null = null;
  /** True if queued for the next periodic check. */
  pending = false;

  constructor(node: string, group: number, replica: Replica) {
    this.node = node;
    this.group = group;
    this.replica = replica;
  }

  /** The last change made the replica a leader. */
  elected = false;
  /** The last change made it a candidate. */
  campaigns = false;
  /** The last change advanced its commit index as leader. */
  committed = false;
  /** The last change switched its configuration as leader. */
  reconfigured = false;

  moved(): boolean {
    const { role, term, commit, applied, lastIndex, confIndex, machine } = this.replica;
    if (
      role === this.#role &&
      applied === this.#applied &&
      commit === this.#commit &&
      lastIndex === this.#last &&
      term === this.#term &&
      confIndex === this.#conf &&
      machine === this.#machine
    )
      return false;
    this.committed = role === 'leader' && this.#role === 'leader' && commit > this.#commit;
    this.campaigns = role === 'candidate' && this.#role !== 'candidate';
    this.elected = role === 'leader' && this.#role !== 'leader';
    this.reconfigured = role === 'leader' && this.#conf >= 0 && confIndex !== this.#conf;
    this.#role = role;
    this.#term = term;
    this.#commit = commit;
    this.#applied = applied;
    this.#last = lastIndex;
    this.#conf = confIndex;
    this.#machine = machine;
    return true;
  }
}

export interface ReplicaWatcherOptions {
  /** Checked after every event that changes a replica. */
  readonly always: readonly Invariant[];
  /** More expensive invariants, checked every `periodMs`. */
  readonly periodic: readonly Invariant[];
  readonly periodMs: number;
}

export type LeaderEvent = 'campaigns' | 'elected' | 'committed' | 'reconfigured';
export type LeaderListener = (view: ReplicaView, what: LeaderEvent) => void;

/** The part of a simulated node that the watcher needs. */
export interface WatchedNode {
  readonly id: string;
  /** A process whose event count is unchanged can be skipped. */
  readonly clock: { readonly runs: number } | null;
  readonly node: { readonly host: { groups(): readonly number[]; get(group: number): Replica | undefined } } | null;
}

interface Process {
  readonly clock: { readonly runs: number };
  readonly views: readonly Watched[];
  /** The event count at the previous check. */
  runs: number;
}

export class ReplicaWatcher {
  readonly #options: ReplicaWatcherOptions;
  #views: Watched[] = [];
  #processes: Process[] = [];
  #pending: Watched[] = [];
  #nextMs = 0;
  #onLeader: LeaderListener = () => {};

  constructor(options: ReplicaWatcherOptions) {
    this.#options = options;
  }

  get replicas(): readonly ReplicaView[] {
    return this.#views;
  }

  /** Rebuilds the list of replicas. Call when a process or replica starts or stops. */
  refresh(nodes: readonly WatchedNode[]): void {
    const known = new Map(this.#views.map((view) => [view.replica, view]));
    this.#processes = nodes.flatMap(({ id, clock, node }) => {
      if (clock === null || node === null) return [];
      const views = node.host.groups().flatMap((group) => {
        const replica = node.host.get(group);
        return replica === undefined ? [] : [known.get(replica) ?? new Watched(id, group, replica)];
      });
      return [{ clock, views, runs: -1 }];
    });
    this.#views = this.#processes.flatMap(({ views }) => views);
  }

  #moved(): Watched[] | null {
    let moved: Watched[] | null = null;
    for (const process of this.#processes) {
      if (process.runs === process.clock.runs) continue;
      process.runs = process.clock.runs;
      for (const view of process.views) {
        if (!view.moved()) continue;
        moved ??= [];
        moved.push(view);
      }
    }
    return moved;
  }

  /** Sets the listener for Raft events. It is called after the scheduler event that caused them. */
  onLeader(listener: LeaderListener): void {
    this.#onLeader = listener;
  }

  /** Returns the first violation, or null. */
  check(nowMs: number): string | null {
    const changed = this.#moved();
    if (changed === null && nowMs < this.#nextMs) return null;
    for (const view of changed ?? []) {
      if (view.elected) this.#onLeader(view, 'elected');
      else if (view.campaigns) this.#onLeader(view, 'campaigns');
      else if (view.committed) this.#onLeader(view, 'committed');
      if (view.reconfigured) this.#onLeader(view, 'reconfigured');
      if (view.pending) continue;
      view.pending = true;
      this.#pending.push(view);
    }
    const violation = changed === null ? null : this.#run(this.#options.always, nowMs, changed);
    if (violation !== null || nowMs < this.#nextMs) return violation;
    this.#nextMs = nowMs + this.#options.periodMs;
    for (const invariant of this.#options.periodic) invariant.sample?.();
    const pending = this.#pending;
    this.#pending = [];
    for (const view of pending) view.pending = false;
    return pending.length === 0 ? null : this.#run(this.#options.periodic, nowMs, pending);
  }

  #run(invariants: readonly Invariant[], nowMs: number, changed: readonly ReplicaView[]): string | null {
    const state = { nowMs, replicas: this.#views, changed };
    for (const invariant of invariants) {
      const violation = invariant.check(state);
      if (violation !== null) return `${invariant.name}: ${violation}`;
    }
    return null;
  }
}
