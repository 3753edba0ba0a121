/**
 * Checks that the member driver does not leave a group that survives the failure of any one host dependent on a host,
 * when it adds replicas or spreads them. Repairs, drains and a number of replicas that an operator has chosen may have to.
 */
import {
  CONTROLLER_GROUP,
  drainCause,
  groupOf,
  type MemberProposal,
  nodesOf,
  type ShardMap,
} from '../../../../src/shardctrl/index.ts';
import { LeaderScope } from '../../../../src/shardctrl/leader-scope.ts';
import { spyOn, withSpies } from '../../common/spy.ts';
import { groupName } from '../invariant.ts';

/** Returns the violation, or null. */
export function checkGrowth(
  map: ShardMap,
  { group, add, remove, rebuild, replicas, cause }: MemberProposal,
): string | null {
  const entry = groupOf(map, group);
  if (entry === undefined || add.length === 0) return null;
  const before = nodesOf(entry);
  const after = [...before.filter((node) => !remove.includes(node)), ...add];
  const isRepair = rebuild === true || entry.rebuilds?.some(({ node }) => add.includes(node)) === true;
  const hasChosenSize =
    group === CONTROLLER_GROUP ? map.shards.some((shard) => shard.replicas >= 5) : after.length === entry.replicas;
  const isRequested = replicas !== undefined || (remove.length === 0 && hasChosenSize);
  if (isRepair || isRequested || remove.some((node) => cause === drainCause(node))) return null;
  const hostOf = (node: string): string => map.nodes.find(({ id }) => id === node)?.labels['host'] ?? node;
  const survives = (members: readonly string[]): boolean =>
    members.every((lost) => 2 * members.filter((node) => hostOf(node) !== hostOf(lost)).length > members.length);
  if (!survives(before) || survives(after)) return null;
  return `${groupName(group)} goes from the hosts ${before.map(hostOf)} to ${after.map(hostOf)}: ${cause}`;
}

export class GrowthKeepsTolerance {
  readonly #failed: (what: string) => void;

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const failed = this.#failed;
    return withSpies(run, [
      spyOn(
        LeaderScope.prototype,
        'propose',
        (propose) =>
          function (this: LeaderScope, command) {
            const violation =
              command.kind === 'change_members'
                ? checkGrowth(this.controller.state().map()!, command as MemberProposal)
                : null;
            if (violation !== null) failed(`growth keeps the tolerance: ${violation}`);
            return propose.call(this, command);
          },
      ),
    ]);
  }
}
