/**
 * Queues the calls of one client that conflict on a key. Turns only save futile commits: correctness rests on the
 * comparisons in each commit, so a turn may be ended at any time.
 *
 * A call joins the queues of all its keys at once, so it waits only for earlier calls and the waits form no cycle.
 * The queues hold nothing but the keys of pending calls.
 */

/**
 * How a call uses each key, by the key's bytes as Latin-1. A range counts as a key with a name of its own.
 * `update` is a read and a write.
 */
export type KeyModes = ReadonlyMap<string, 'read' | 'write' | 'update'>;

/** The state of a queue, which each turn hands to the next. Times are monotonic. */
export interface Pace {
  /** The backoff before a turn is up to `2 ** doublings - 1` times `commitMs`. */
  doublings: number;
  /** The duration of the latest commit, which grows with the distance and the load of the cluster. */
  commitMs: number;
  slowestCommitMs: number;
  /** When a call last completed. */
  progressAtMs: number;
  /** Since when turns have followed each other without a conflict or a pause. */
  streakAtMs: number;
  /** Consecutive turns that overran. Each halves the next, so that many hung calls cost at most two full turns. */
  overruns: number;
}

export interface Turn {
  /** Null if the turn began at once. Otherwise resolves when it begins, with what the previous turn handed over. */
  readonly ready: Promise<Pace> | null;
  /** Ends the turn, or the wait for it. Further calls have no effect. */
  end(pace: Pace): void;
}

/** Consecutive calls that do not conflict on a key: all only read it, or all only write it. */
interface Group {
  readonly mode: string;
  /** Each is called when the group reaches the front of its queue. */
  readonly members: Set<(pace: Pace) => void>;
}

export class KeyTurns {
  readonly #queues = new Map<string, Group[]>();

  /** Asks for a turn on all of `keys`. The caller must end it. */
  join(keys: KeyModes): Turn {
    let blockedKeys = 0;
    let begin: (pace: Pace) => void;
    const advance = (pace: Pace): void => {
      if (--blockedKeys === 0) begin(pace);
    };
    const places = [...keys].map(([key, mode]) => {
      const queue = this.#queues.get(key) ?? [];
      this.#queues.set(key, queue);
      if (mode === 'update' || queue.at(-1)?.mode !== mode) queue.push({ mode, members: new Set() });
      if (queue.length > 1) blockedKeys++;
      const group = queue.at(-1)!;
      group.members.add(advance);
      return { key, queue, group };
    });
    const end = (pace: Pace): void => {
      for (const { key, queue, group } of places.splice(0)) {
        group.members.delete(advance);
        if (group.members.size > 0) continue;
        const position = queue.indexOf(group);
        queue.splice(position, 1);
        if (queue.length === 0) this.#queues.delete(key);
        else if (position === 0) for (const notify of queue[0]!.members) notify(pace);
      }
    };
    return { ready: blockedKeys === 0 ? null : new Promise((resolve) => (begin = resolve)), end };
  }
}
