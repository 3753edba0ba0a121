/** Checks that an entry committed by a leader is durable on a majority, in both halves of a joint configuration. */
import { type ConfState, index, type Member, type Replica } from '../../../../src/raft/index.ts';
import { type ClusterState, groupName, type Invariant } from '../invariant.ts';

/** True if the entry is durable on the node. */
export type Holds = (node: string, group: number, index: number, term: number) => boolean;

/** Returns the holders in a half that lacks a majority, or null if both halves have one. */
function tooFew({ voters, outgoing }: ConfState, holds: (member: Member) => boolean): readonly string[] | null {
  for (const half of [voters, outgoing]) {
    const holders = half.filter(holds);
    if (half.length > 0 && holders.length * 2 <= half.length) return holders.map((member) => member.node);
  }
  return null;
}

/** A replica's state at the previous check. */
interface Seen {
  readonly role: Replica['role'];
  readonly commit: number;
  readonly conf: ConfState;
}

export class DurableMajority implements Invariant {
  readonly name = 'committed is durable on a majority';
  readonly #holds: Holds;
  readonly #seen = new WeakMap<Replica, Seen>();

  constructor(holds: Holds) {
    this.#holds = holds;
  }

  check(state: ClusterState): string | null {
    for (const { node, group, replica } of state.changed) {
      const { role, commit, conf } = replica;
      const before = this.#seen.get(replica) ?? { role, commit: 0, conf };
      this.#seen.set(replica, { role, commit, conf });
      // A commit index learned as a follower was checked on that leader.
      if (role !== 'leader' || before.role !== 'leader' || commit <= before.commit) continue;
      const term = replica.termAt(index(commit));
      if (term === null) continue;
      const holds = ({ node: at }: Member): boolean => this.#holds(at, group, commit, term);
      const few = tooFew(conf, holds);
      // The commit may itself have changed the configuration, so the previous one counts too.
      if (few === null || tooFew(before.conf, holds) === null) continue;
      return `${node} committed entry ${commit} of ${groupName(group)}, durable on ${few.join(', ') || 'no node'} only`;
    }
    return null;
  }
}
