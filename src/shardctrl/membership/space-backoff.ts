/**
 * Delays the return of a replica to a node that had no disk space for it. The size of a shard is only an estimate, and
 * its log needs space too, so without growing delays a node could lose and receive the same replica forever.
 */
import type { Clock, GroupId, NodeId } from '../../raft/index.ts';

const RECHECK_MS = 2_000;
/** The delay after the second failure. It doubles with each further one. */
const FIRST_BACKOFF_MS = 30_000;
const MAX_BACKOFF_MS = 10 * 60_000;
const FORGET_MS = 2 * MAX_BACKOFF_MS;

interface Wait {
  failures: number;
  failedMs: number;
  untilMs: number;
}

export class SpaceBackoff {
  readonly #clock: Clock;
  readonly #waits = new Map<string, Wait>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  isWaiting(group: GroupId, node: NodeId): boolean {
    return this.#clock.monotonicMs() < this.#waitOf(group, node).untilMs;
  }

  /** Records that the node ran out of space with the replica. Returns when the wait ends. */
  fail(group: GroupId, node: NodeId): number {
    const [wait, nowMs] = [this.#waitOf(group, node), this.#clock.monotonicMs()];
    wait.failures = nowMs - wait.failedMs > FORGET_MS ? 1 : wait.failures + 1;
    wait.failedMs = nowMs;
    const backoffMs = Math.min(FIRST_BACKOFF_MS * 2 ** (wait.failures - 2), MAX_BACKOFF_MS);
    wait.untilMs = nowMs + (wait.failures === 1 ? RECHECK_MS : backoffMs);
    return wait.untilMs;
  }

  #waitOf(group: GroupId, node: NodeId): Wait {
    const key = `${group} ${node}`;
    return this.#waits.getOrInsert(key, { failures: 0, failedMs: -Infinity, untilMs: -Infinity });
  }
}
