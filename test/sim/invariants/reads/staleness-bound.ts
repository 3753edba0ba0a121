/**
 * Checks the staleness that a replica reports, on which bounded stale reads rely: it must have applied everything that
 * was committed that long ago. This includes a new leader that has not yet learned the commit index.
 */
import { type ClusterState, groupName, hasUsableState, type Invariant } from '../invariant.ts';

/** A deposed leader may keep reaching followers for an election timeout, and nodes sample their clocks once a tick. */
const TOLERANCE_MS = 1_300;
/** Replicas that report more staleness than this are not checked. */
const OLDEST_MS = 5_000;

interface Seen {
  readonly atMs: number;
  readonly commit: number;
}

export interface StalenessBoundOptions {
  readonly isPaused: (node: string) => boolean;
  /** Maximum undetectable delay of a frame. */
  readonly lateMs: () => number;
}

export class StalenessBound implements Invariant {
  readonly name = 'staleness bound';
  readonly #options: StalenessBoundOptions;
  /** The history of each group's commit index, oldest first. */
  readonly #history = new Map<number, Seen[]>();

  constructor(options: StalenessBoundOptions) {
    this.#options = options;
  }

  check({ nowMs, replicas }: ClusterState): string | null {
    const { isPaused, lateMs } = this.#options;
    const latestMs = nowMs - lateMs() - TOLERANCE_MS;
    for (const { group, replica } of replicas) if (replica.failure === null) this.#note(group, nowMs, replica.commit);
    for (const { node, group, replica } of replicas) {
      if (!hasUsableState(replica) || isPaused(node)) continue;
      const ageMs = replica.stalenessMs();
      if (ageMs > OLDEST_MS) continue;
      const expected = this.#committedBy(group, latestMs - ageMs);
      if (replica.applied < expected)
        return (
          `${node} reports ${groupName(group)} as ${ageMs.toFixed(0)} ms stale: ` +
          `applied ${replica.applied}, expected ${expected}`
        );
    }
    return null;
  }

  #note(group: number, atMs: number, commit: number): void {
    const history = this.#history.get(group) ?? [];
    this.#history.set(group, history);
    if (commit > (history.at(-1)?.commit ?? 0)) history.push({ atMs, commit });
    const old = history.findIndex((seen) => seen.atMs >= atMs - 2 * OLDEST_MS);
    // Keep the last sample before the window.
    if (old > 1) history.splice(0, old - 1);
  }

  #committedBy(group: number, byMs: number): number {
    return this.#history.get(group)?.findLast(({ atMs }) => atMs <= byMs)?.commit ?? 0;
  }
}
