/**
 * A change of members ends by itself: where a leader is within a joint configuration, or has left one that not everybody knows of for good
 * (F18), the entry that is still needed is on its way. Else it comes with the next thing that somebody writes, which in a group
 * that is seldom written to may be never.
 */
import { type ClusterState, type Invariant, nameOf } from '../invariant.js';

export class ChangesGoOn implements Invariant {
  readonly name = 'changes of members go on by themselves';

  check({ replicas }: ClusterState): string | null {
    for (const { node, group, replica } of replicas) {
      if (!replica.isReadyLeader || replica.applied < replica.lastIndex) continue;
      const joint = replica.conf.outgoing.length > 0;
      // Whoever waits for an heir takes no further step: that is for the heir to do.
      if ((!joint && replica.confSettled) || replica.status().transferTo !== 0) continue;
      return `${node} leads ${nameOf(group)}, ${joint ? 'within a joint configuration' : 'whose change has not settled'}, and has nothing to do`;
    }
    return null;
  }
}
