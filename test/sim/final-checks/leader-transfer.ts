/** Checks that, without faults, leadership transfers and graceful stops do not wait for an election timeout. */
import { MessageType } from '../../../src/raft/core/index.ts';
import type { Message } from '../../../src/raft/index.ts';
import type { SimNetwork } from '../../support/network.ts';
import { dropMessages } from '../../support/transport/raft-frames.ts';
import type { ClusterView } from '../cluster/cluster-view.ts';
import { areConnected } from '../cluster/connections.ts';
import { RECOVERY_TIMEOUT_MS, type RunContext } from '../cluster/run-context.ts';
import type { SimNode } from '../cluster/sim-node.ts';
import { groupName, type ReplicaView } from '../invariants/invariant.ts';

/** One election timeout on a slow clock. */
const TRANSFER_TIMEOUT_MS = 1_200;
/** Shorter than an election timeout, but enough for votes on disks with 150 ms syncs. */
const TRANSFER_MS = 900;
/** Twice the shutdown transfer budget, to allow for slow disks. */
const STOP_MS = 4_000;

/** Not cached, because the controller may move replicas at any time. */
const servingReplicas = (cluster: ClusterView): readonly ReplicaView[] =>
  cluster.replicas().filter((view) => view.replica.failure === null && cluster.mustServe(cluster.node(view.node)));

/** A transferee that is not connected to its voters has to wait for an election timeout. */
function votesGetThrough(cluster: ClusterView, network: SimNetwork): boolean {
  const serving = servingReplicas(cluster);
  const hostsOf = (group: number): readonly string[] =>
    serving.flatMap((view) => (view.group === group ? [view.node] : []));
  return serving.every(({ group, replica }) => !replica.isReadyLeader || areConnected(network, hostsOf(group)));
}

/** Checks that a transfer to an up-to-date voter completes promptly. */
export async function checkLeaderTransfer({
  cluster,
  scheduler,
  network,
  random,
  until,
  fail,
}: RunContext): Promise<void> {
  if (!(await until(() => votesGetThrough(cluster, network), RECOVERY_TIMEOUT_MS)))
    return fail('group members did not reconnect after the faults ended');
  const serving = servingReplicas(cluster);
  const pairs = serving.flatMap((leader) => {
    const { voters, outgoing } = leader.replica.conf;
    if (!leader.replica.isReadyLeader || outgoing.length > 0) return [];
    return serving.flatMap((transferee) =>
      transferee.group === leader.group &&
      transferee !== leader &&
      voters.some(({ id }) => id === transferee.replica.id)
        ? [{ leader, transferee }]
        : [],
    );
  });
  if (pairs.length === 0) return;
  const drawn = random.fork('hand over');
  const { leader, transferee } = drawn.pick(pairs);
  const { term } = leader.replica;
  let accepted = false;
  const requestTransfer = (): void =>
    cluster.node(leader.node).clock!.run(() => {
      accepted = leader.replica.transferLeader(transferee.node).ok;
    });
  // A failed transfer must not block the next one.
  if (drawn.chance(0.3)) {
    const isTimeoutNow = ({ type }: Message): boolean => type === MessageType.TimeoutNow;
    network.filterRaft((frame) => dropMessages(frame, leader.group, isTimeoutNow));
    requestTransfer();
    const endMs = scheduler.nowMs + TRANSFER_TIMEOUT_MS;
    // A transfer started by the controller may have lost its TimeoutNow too, and a new request would join it.
    const timedOut = (): boolean => scheduler.nowMs >= endMs && leader.replica.status().transferTo === 0;
    await until(timedOut, 3 * TRANSFER_TIMEOUT_MS);
    network.filterRaft(null);
  } else if (leader.replica.status().transferTo !== 0) {
    // The same applies to a transfer left over from the fault phase.
    await until(() => leader.replica.status().transferTo === 0, TRANSFER_TIMEOUT_MS);
  }
  requestTransfer();
  // Accept any new leader: the controller may immediately move leadership on from the transferee.
  const done = () =>
    cluster
      .replicas()
      .some(({ group, replica }) => group === leader.group && replica.isReadyLeader && replica.term > term);
  if (accepted && !(await until(done, TRANSFER_MS)))
    fail(
      `transfer of ${groupName(leader.group)} from ${leader.node} to ${transferee.node} took over ${TRANSFER_MS} ms`,
    );
}

/** Stops a node and checks that it transferred all its leaderships. Returns the node, or null if skipped. */
export async function checkGracefulStop({ cluster, random, until, fail }: RunContext): Promise<SimNode | null> {
  const views = cluster.replicas();
  const mayLead = ({ node, replica }: ReplicaView): boolean =>
    replica.failure === null && cluster.mustServe(cluster.node(node));
  const transfereesOf = (leader: ReplicaView): readonly ReplicaView[] =>
    views.filter((view) => view.group === leader.group && view !== leader && mayLead(view));
  const leaders = views.filter((view) => view.replica.isReadyLeader && mayLead(view));
  // With a member already missing, the remaining ones may lack a quorum.
  const hasAllMembers = (leader: ReplicaView): boolean =>
    transfereesOf(leader).length === leader.replica.members.length - 1;
  if (leaders.length === 0 || !leaders.every(hasAllMembers)) return null;
  const { node } = random.fork('stop').pick(leaders);
  const led = leaders.flatMap((view) => (view.node === node && transfereesOf(view).length > 0 ? [view.group] : []));
  let stopped = false;
  cluster.node(node).stop(() => {
    stopped = true;
  });
  if (!(await until(() => stopped, STOP_MS))) fail(`${node} did not stop within ${STOP_MS} ms`);
  const leaderless = (): readonly number[] => {
    const successors = cluster.replicas().filter(({ replica }) => replica.isLeader);
    return led.filter((group) => successors.every((view) => view.group !== group));
  };
  // An overloaded transferee may be transferring the leadership again.
  if (!(await until(() => leaderless().length === 0, TRANSFER_MS)))
    fail(`${node} stopped and left ${leaderless().map(groupName).join(', ')} without a leader`);
  return cluster.node(node);
}
