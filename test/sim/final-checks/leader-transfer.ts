/** Checks that, without faults, leadership transfers and graceful stops do not wait for an election timeout. */
import { MessageType } from '../../../src/raft/core/index.js';
import type { Message } from '../../../src/raft/index.js';
import type { SimNetwork } from '../../support/network.js';
import { without } from '../../support/raft-frames.js';
import type { ClusterView } from '../cluster/cluster-view.js';
import { areConnected } from '../cluster/connections.js';
import { CALM_LIMIT_MS, type Run } from '../cluster/run-context.js';
import type { SimNode } from '../cluster/sim-node.js';
import { nameOf, type ReplicaView } from '../invariants/invariant.js';

/** One election timeout on a slow clock. */
const GIVEN_UP_MS = 1_200;
/** Shorter than an election timeout, but enough for votes on disks with 150 ms syncs. */
const HAND_OVER_MS = 900;
/** Twice the shutdown transfer budget, to allow for slow disks. */
const STOP_MS = 4_000;

/** Not cached, because the controller may move replicas at any time. */
const soundReplicas = (cluster: ClusterView): readonly ReplicaView[] =>
  cluster.replicas().filter((view) => view.replica.damage === null && cluster.isSound(cluster.node(view.node)));

/** A transferee that is not connected to its voters has to wait for an election timeout. */
function votesGetThrough(cluster: ClusterView, network: SimNetwork): boolean {
  const sound = soundReplicas(cluster);
  const hostsOf = (group: number): readonly string[] =>
    sound.flatMap((view) => (view.group === group ? [view.node] : []));
  return sound.every(({ group, replica }) => !replica.isReadyLeader || areConnected(network, hostsOf(group)));
}

/** Checks that a transfer to an up-to-date voter completes promptly. */
export async function handOver({ cluster, scheduler, network, random, until, fail }: Run): Promise<void> {
  if (!(await until(() => votesGetThrough(cluster, network), CALM_LIMIT_MS)))
    return fail('group members did not reconnect after the faults ended');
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
  // A failed transfer must not block the next one.
  if (drawn.chance(0.3)) {
    const isOrder = ({ type }: Message): boolean => type === MessageType.TimeoutNow;
    network.filterRaft((frame) => without(frame, leader.group, isOrder));
    ask();
    const endMs = scheduler.nowMs + GIVEN_UP_MS;
    // A transfer started by the controller may have lost its TimeoutNow too, and a new request would join it.
    const givenUp = (): boolean => scheduler.nowMs >= endMs && leader.replica.status().transferTo === 0;
    await until(givenUp, 3 * GIVEN_UP_MS);
    network.filterRaft(null);
  } else if (leader.replica.status().transferTo !== 0) {
    // The same applies to a transfer left over from the fault phase.
    await until(() => leader.replica.status().transferTo === 0, GIVEN_UP_MS);
  }
  ask();
  // Accept any new leader: the controller may immediately move leadership on from the transferee.
  const done = () =>
    cluster
      .replicas()
      .some(({ group, replica }) => group === leader.group && replica.isReadyLeader && replica.term > term);
  if (asked && !(await until(done, HAND_OVER_MS)))
    fail(`transfer of ${nameOf(leader.group)} from ${leader.node} to ${heir.node} took over ${HAND_OVER_MS} ms`);
}

/** Stops a node and checks that it transferred all its leaderships. Returns the node, or null if skipped. */
export async function stopInOrder({ cluster, random, until, fail }: Run): Promise<SimNode | null> {
  const views = cluster.replicas();
  const mayLead = ({ node, replica }: ReplicaView): boolean =>
    replica.damage === null && cluster.isSound(cluster.node(node));
  const heirsOf = (leader: ReplicaView): readonly ReplicaView[] =>
    views.filter((view) => view.group === leader.group && view !== leader && mayLead(view));
  const leaders = views.filter((view) => view.replica.isReadyLeader && mayLead(view));
  // With a member already missing, the remaining ones may lack a quorum.
  const isWhole = (leader: ReplicaView): boolean => heirsOf(leader).length === leader.replica.members.length - 1;
  if (leaders.length === 0 || !leaders.every(isWhole)) return null;
  const { node } = random.fork('stop').pick(leaders);
  const led = leaders.flatMap((view) => (view.node === node && heirsOf(view).length > 0 ? [view.group] : []));
  let stopped = false;
  cluster.node(node).stop(() => {
    stopped = true;
  });
  if (!(await until(() => stopped, STOP_MS))) fail(`${node} did not stop within ${STOP_MS} ms`);
  const orphans = (): readonly number[] => {
    const successors = cluster.replicas().filter(({ replica }) => replica.isLeader);
    return led.filter((group) => successors.every((view) => view.group !== group));
  };
  // An overloaded transferee may be transferring the leadership again.
  if (!(await until(() => orphans().length === 0, HAND_OVER_MS)))
    fail(`${node} stopped and left ${orphans().map(nameOf).join(', ')} without a leader`);
  return cluster.node(node);
}
