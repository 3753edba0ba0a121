/**
 * A replica that calls its state so and so old has all that was committed by then: stale reads are as old as they may be by its word. A
 * leader that has just been elected does not know yet what its predecessors committed, and must not vouch for less.
 */
import { type ClusterState, type Invariant, isWhole, nameOf } from '../invariant.js';

/**
 * Where voters elect another leader at once the old one may reach some for an election timeout yet (src/raft/runtime/README.md, "How old a
 * state is"); and nodes look at their clocks once a tick.
 */
const TOLERANCE_MS = 1_300;
/** What calls itself older than that shows nothing. */
const OLDEST_MS = 5_000;

interface Seen {
  readonly atMs: number;
  readonly commit: number;
}

export interface FreshStatesOptions {
  /** It does nothing now. */
  readonly asleep: (node: string) => boolean;
  /** How long a frame may be on its way: what comes over a line counts as new. */
  readonly lateMs: () => number;
}

export class FreshStates implements Invariant {
  readonly name = 'a state is no older than it says';
  readonly #options: FreshStatesOptions;
  /** By group, ascending: what was known to be committed when. */
  readonly #history = new Map<number, Seen[]>();

  constructor(options: FreshStatesOptions) {
    this.#options = options;
  }

  check({ nowMs, replicas }: ClusterState): string | null {
    const { asleep, lateMs } = this.#options;
    const latestMs = nowMs - lateMs() - TOLERANCE_MS;
    for (const { group, replica } of replicas) if (replica.damage === null) this.#note(group, nowMs, replica.commit);
    for (const { node, group, replica } of replicas) {
      if (!isWhole(replica) || asleep(node)) continue;
      const ageMs = replica.stalenessMs();
      if (ageMs > OLDEST_MS) continue;
      const due = this.#committedBy(group, latestMs - ageMs);
      if (replica.applied < due)
        return `${node} calls its state of ${nameOf(group)} ${ageMs.toFixed(0)} ms old: it has applied ${replica.applied}, and ${due} was committed by then`;
    }
    return null;
  }

  #note(group: number, atMs: number, commit: number): void {
    const history = this.#history.get(group) ?? [];
    this.#history.set(group, history);
    if (commit > (history.at(-1)?.commit ?? 0)) history.push({ atMs, commit });
    const old = history.findIndex((seen) => seen.atMs >= atMs - 2 * OLDEST_MS);
    // The last one before that still counts.
    if (old > 1) history.splice(0, old - 1);
  }

  #committedBy(group: number, byMs: number): number {
    return this.#history.get(group)?.findLast(({ atMs }) => atMs <= byMs)?.commit ?? 0;
  }
}
