/** In calm an office changes hands without an election: where a leader is asked to, and where its node stops. */
import { MessageType } from '../../../src/raft/core/index.js';
import type { Message } from '../../../src/raft/index.js';
import type { SimNetwork } from '../../support/network.js';
import { without } from '../../support/raft-frames.js';
import type { ClusterView } from '../cluster/cluster-view.js';
import { areConnected } from '../cluster/connections.js';
import { CALM_LIMIT_MS, type Run } from '../cluster/run-context.js';
import type { SimNode } from '../cluster/sim-node.js';
import { nameOf, type ReplicaView } from '../invariants/invariant.js';

/** An election timeout, by a clock that may be slow. */
const GIVEN_UP_MS = 1_200;
/** Less than an election takes where nobody was asked to lead; disks may need 150 ms for each vote. */
const HAND_OVER_MS = 900;
/** Twice what a node has to hand over, and its disk. */
const STOP_MS = 4_000;

/** Asked anew each time, since the controller may move replicas meanwhile. */
const soundReplicas = (cluster: ClusterView): readonly ReplicaView[] =>
  cluster.replicas().filter((view) => view.replica.damage === null && cluster.isSound(cluster.node(view.node)));

/** An heir whose requests for votes, or the answers, find no line waits for an election timeout like any candidate. */
function votesGetThrough(cluster: ClusterView, network: SimNetwork): boolean {
  const sound = soundReplicas(cluster);
  const hostsOf = (group: number): readonly string[] =>
    sound.flatMap((view) => (view.group === group ? [view.node] : []));
  return sound.every(({ group, replica }) => !replica.isReadyLeader || areConnected(network, hostsOf(group)));
}

/** To a member that has all there is a leader hands over at once: nobody waits for an election (F15). */
export async function handOver({ cluster, scheduler, network, random, until, fail }: Run): Promise<void> {
  if (!(await until(() => votesGetThrough(cluster, network), CALM_LIMIT_MS)))
    return fail('in a calm cluster the members of a group are not connected');
  const sound = soundReplicas(cluster);
  const pairs = sound.flatMap((leader) => {
    const { voters, outgoing } = leader.replica.conf;
    if (!leader.replica.isReadyLeader || outgoing.length > 0) return [];
    return sound.flatMap((heir) =>
      heir.group === leader.group && heir !== leader && voters.some(({ id }) => id === heir.replica.id)
        ? [{ leader, heir }]
        : [],
    );
  });
  if (pairs.length === 0) return;
  const drawn = random.fork('hand over');
  const { leader, heir } = drawn.pick(pairs);
  const { term } = leader.replica;
  let asked = false;
  const ask = (): void =>
    cluster.node(leader.node).clock!.run(() => {
      asked = leader.replica.transferLeader(heir.node).ok;
    });
  // One that has come to nothing must not be in the way of the next.
  if (drawn.chance(0.3)) {
    const isOrder = ({ type }: Message): boolean => type === MessageType.TimeoutNow;
    network.filterRaft((frame) => without(frame, leader.group, isOrder));
    ask();
    const endMs = scheduler.nowMs + GIVEN_UP_MS;
    // The controller may have asked for one, too, whose order got lost as well: who asks again then joins it.
    const givenUp = (): boolean => scheduler.nowMs >= endMs && leader.replica.status().transferTo === 0;
    await until(givenUp, 3 * GIVEN_UP_MS);
    network.filterRaft(null);
  } else if (leader.replica.status().transferTo !== 0) {
    // So it is with one that is still under way, whose order the last faults may have taken.
    await until(() => leader.replica.status().transferTo === 0, GIVEN_UP_MS);
  }
  ask();
  // Not whether the heir leads: where it has more than its share, the controller has it hand on what it got at once; and where
  // it is being replaced, it hands on to any member.
  const done = () =>
    cluster
      .replicas()
      .some(({ group, replica }) => group === leader.group && replica.isReadyLeader && replica.term > term);
  if (asked && !(await until(done, HAND_OVER_MS)))
    fail(`${leader.node} was to hand ${nameOf(leader.group)} over to ${heir.node}: not done in ${HAND_OVER_MS} ms`);
}

/** Whoever is asked to stop hands over all that it leads before it does: nobody waits for an election. null: nobody was asked. */
export async function stopInOrder({ cluster, random, until, fail }: Run): Promise<SimNode | null> {
  const views = cluster.replicas();
  const mayLead = ({ node, replica }: ReplicaView): boolean =>
    replica.damage === null && cluster.isSound(cluster.node(node));
  const heirsOf = (leader: ReplicaView): readonly ReplicaView[] =>
    views.filter((view) => view.group === leader.group && view !== leader && mayLead(view));
  const leaders = views.filter((view) => view.replica.isReadyLeader && mayLead(view));
  // Where somebody is missing, who is left may not be able to elect anybody.
  const isWhole = (leader: ReplicaView): boolean => heirsOf(leader).length === leader.replica.members.length - 1;
  if (leaders.length === 0 || !leaders.every(isWhole)) return null;
  const { node } = random.fork('stop').pick(leaders);
  const led = leaders.flatMap((view) => (view.node === node && heirsOf(view).length > 0 ? [view.group] : []));
  let stopped = false;
  cluster.node(node).stop(() => {
    stopped = true;
  });
  if (!(await until(() => stopped, STOP_MS))) fail(`${node} does not stop within ${STOP_MS} ms`);
  const orphans = (): readonly number[] => {
    const successors = cluster.replicas().filter(({ replica }) => replica.isLeader);
    return led.filter((group) => successors.every((view) => view.group !== group));
  };
  // An heir that has more than its share may be handing on what it got.
  if (!(await until(() => orphans().length === 0, HAND_OVER_MS)))
    fail(`${node} has stopped, and nobody leads ${orphans().map(nameOf).join(', ')}`);
  return cluster.node(node);
}
