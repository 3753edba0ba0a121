/**
 * Checks that two logs with an entry of the same index and term agree up to that entry (Raft dissertation, figure 3.2).
 * Compares the uncompacted overlap, from the end backwards.
 */
import { index, type Replica } from '../../../../src/raft/index.ts';
import { type ClusterState, groupName, type Invariant } from '../invariant.ts';

export class LogMatching implements Invariant {
  readonly name = 'log matching';

  check(state: ClusterState): string | null {
    for (const one of state.changed) {
      for (const other of state.replicas) {
        if (other.group !== one.group || other === one) continue;
        const violation = differ(one.replica, other.replica);
        if (violation !== null) return `${groupName(one.group)}: ${one.node} and ${other.node} ${violation}`;
      }
    }
    return null;
  }
}

function differ(a: Replica, b: Replica): string | null {
  const last = Math.min(a.lastIndex, b.lastIndex);
  let matching = 0;
  for (let at = last; at > 0; at--) {
    const [left, right] = [a.termAt(index(at)), b.termAt(index(at))];
    if (left === null || right === null) return null;
    if (left === right) matching ||= at;
    else if (matching > 0) return `agree on entry ${matching}, but entry ${at} is of term ${left} here, ${right} there`;
    // `CommittedLog` checks the entries that both have committed.
    if (matching > 0 && at < Math.min(a.commit, b.commit)) return null;
  }
  return null;
}
