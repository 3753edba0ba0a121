/**
 * Checks that the member driver starts a change only within the limits per shard, per node and for the cluster. Changes
 * that are stalled, lagging or aborted do not count, and a repair may exceed each limit by one.
 */
import {
  addedMembers,
  CONTROLLER_GROUP,
  type DriverSettings,
  groupOf,
  type MemberChange,
  type MemberProposal,
  nodesOf,
  type ShardMap,
} from '../../../../src/shardctrl/index.ts';
import { LeaderScope } from '../../../../src/shardctrl/leader-scope.ts';
import { ChangeRun } from '../../../../src/shardctrl/membership/change-run.ts';
import { spyOn, withSpies } from '../../common/spy.ts';
import { groupName } from '../invariant.ts';

type Limits = Pick<DriverSettings, 'movesMax' | 'movesToNodeMax' | 'movesFromNodeMax'>;

/** Returns the limit that `next` exceeds, or null. */
export function checkMoveLimits(
  map: ShardMap,
  changes: readonly MemberChange[],
  next: MemberProposal,
  limits: Limits,
): string | null {
  const group = groupOf(map, next.group);
  // The shard may have been retired since the driver chose it.
  if (group === undefined) return null;
  const isRepair = next.rebuild === true || group.rebuilds?.some(({ node }) => next.add.includes(node)) === true;
  const exceeds = (others: readonly unknown[], max: number): boolean => others.length >= max + Number(isRepair);
  if (changes.some((change) => change.group === next.group)) return 'it is changing already';
  if (next.group === CONTROLLER_GROUP) return null;
  const running = changes.filter((change) => change.group !== CONTROLLER_GROUP);
  if (exceeds(running, limits.movesMax)) return `${running.length} changes are in flight`;
  for (const node of next.add) {
    const learners = running.flatMap(addedMembers).filter((member) => member.node === node);
    if (exceeds(learners, limits.movesToNodeMax)) return `${node} is receiving ${learners.length} replicas`;
  }
  const sender = nodesOf(group).find((node) => !next.remove.includes(node));
  const sent = running.filter(
    ({ before, target }) => before.find(({ node }) => target.some((member) => member.node === node))?.node === sender,
  );
  return exceeds(sent, limits.movesFromNodeMax) ? `${sender} is sending ${sent.length} replicas` : null;
}

export class MoveLimits {
  readonly #failed: (what: string) => void;
  /** The changes that a driver has started. An operator's may begin between the driver's decision and its proposal. */
  readonly #automatic = new Set<number>();
  /** Groups whose latest automatic change has been stalled or lagging at some time. */
  readonly #inactive = new Set<number>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withSpies(run, [
      spyOn(
        ChangeRun.prototype,
        'isActive',
        (isActive) =>
          function (this: ChangeRun) {
            if (!isActive.call(this)) self.#inactive.add(this.group);
            return isActive.call(this);
          },
      ),
      spyOn(
        LeaderScope.prototype,
        'propose',
        (propose) =>
          function (this: LeaderScope, command) {
            if (command.kind !== 'change_members') return propose.call(this, command);
            self.#check(this, command as MemberProposal);
            const result = propose.call(this, command);
            result.then(
              (outcome) => outcome.kind === 'change_started' && self.#started(command.group, outcome.change),
              () => {},
            );
            return result;
          },
      ),
    ]);
  }

  #started(group: number, change: number): void {
    this.#automatic.add(change);
    this.#inactive.delete(group);
  }

  #check({ controller, settings }: LeaderScope, next: MemberProposal): void {
    const state = controller.state();
    const running = state
      .changes()
      .filter(({ id, group, givenUp }) => this.#automatic.has(id) && givenUp === null && !this.#inactive.has(group));
    const violation = checkMoveLimits(state.map()!, running, next, settings);
    if (violation !== null)
      this.#failed(`move limits: a change of ${groupName(next.group)} starts although ${violation}`);
  }
}
