/**
 * Checks that a leader in a joint or unsettled configuration has the next entry in flight. Otherwise the change would
 * wait for a client write, which an idle group may never get.
 */
import { type ClusterState, groupName, type Invariant } from '../invariant.ts';

export class ConfChangeProgress implements Invariant {
  readonly name = 'configuration change progress';

  check({ replicas }: ClusterState): string | null {
    for (const { node, group, replica } of replicas) {
      if (!replica.isReadyLeader || replica.applied < replica.lastIndex) continue;
      const joint = replica.conf.outgoing.length > 0;
      // During a leadership transfer, the next step is left to the transferee.
      if ((!joint && replica.confSettled) || replica.status().transferTo !== 0) continue;
      return `${node} leads ${groupName(group)} and is idle in ${joint ? 'a joint' : 'an unsettled'} configuration`;
    }
    return null;
  }
}
