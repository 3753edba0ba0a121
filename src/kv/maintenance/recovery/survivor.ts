/** A surviving node's side of a recovery: reports its replicas and executes the coordinator's steps on them. */
import {
  type Clock,
  forcedReplicaId,
  type GroupId,
  type Replica,
  type ReplicaHost,
  readBarrier,
} from '../../../raft/index.ts';
import { CONTROLLER_GROUP, type NodeEntry, slotsOf } from '../../../shardctrl/index.ts';
import type { Components } from '../../cluster/components.ts';
import { controllerMachineOf } from '../../cluster/map/controller-service.ts';
import { kvMachineOf } from '../../cluster/replica/state-access.ts';
import type { RequestOf } from '../../cluster/rpc/typed-rpc.ts';
import { propose } from '../../cluster/rpc/waiting.ts';
import { type CommittedTxn, decodeCommits, keysOf, keysOfMembers, membersOf } from '../../storage/store/index.ts';
import {
  type CommitPage,
  type NodeReport,
  type ReplicaReport,
  recoveryMethods,
  type ShardContents,
} from './recovery-methods.ts';
import { unappliedTransactions } from './unapplied-transactions.ts';

const READ_BARRIER_TIMEOUT_MS = 1_000;
/** Bound the work for one page of commits. */
const READS_PER_PAGE = 16;
const READ_BYTES = 256 * 1024;

interface SurvivorOptions
  extends Components<'clock' | 'rpc' | 'host' | 'maps' | 'levels' | 'addressBook' | 'liveness'> {
  readonly self: NodeEntry;
  /** As saved when the node started. */
  readonly clusterId: string | null;
}

export function serveRecovery(options: SurvivorOptions): void {
  const { rpc, host } = options;
  rpc.serve(recoveryMethods.report, () => reportNode(options));
  rpc.serve(recoveryMethods.contents, ({ group }) => {
    const replica = running(host, group);
    return replica && contentsOf(replica);
  });
  rpc.serve(recoveryMethods.commits, (request) => {
    const replica = running(host, request.group);
    return replica && readCommits(replica, request);
  });
  rpc.serve(recoveryMethods.seal, ({ group, lastIndex }) => seal(host, group, lastIndex) || null);
  rpc.serve(recoveryMethods.force, async (request) => (await force(host, request)) || null);
  rpc.serve(recoveryMethods.propose, async ({ group, command }) => {
    const replica = running(host, group);
    const outcome = replica && (await propose(replica, command));
    return (outcome?.kind === 'applied' && (outcome.result as { kind: string }).kind === 'ok') || null;
  });
}

function running(host: ReplicaHost, group: GroupId): Replica | null {
  const replica = host.get(group);
  return replica?.failure === null ? replica : null;
}

function seal(host: ReplicaHost, group: GroupId, lastIndex: number): boolean {
  const replica = running(host, group);
  return replica?.lastIndex === lastIndex && replica.seal();
}

async function force(host: ReplicaHost, request: RequestOf<typeof recoveryMethods.force>): Promise<boolean> {
  const { group, lastIndex, generation, commands } = request;
  const id = forcedReplicaId(generation);
  if (lastIndex === 0) {
    if (host.corrupt().some((corrupt) => corrupt.group === group)) await host.remove(group);
    await host.join(group, id);
  }
  if (seal(host, group, lastIndex)) await host.force(group, generation, commands);
  const replica = running(host, group);
  return replica?.id === id && replica.isReadyLeader;
}

async function reportNode(options: SurvivorOptions): Promise<NodeReport> {
  const { self, clusterId, host, maps, levels, addressBook, liveness } = options;
  const groups = [...host.groups(), ...host.unopenedGroups()];
  const corrupt = host.corrupt().map(({ group }) => group);
  const usable = groups.flatMap((group) => running(host, group) ?? []);
  const replicas = await Promise.all(usable.map((replica) => reportReplica(options, replica)));
  // The cached map follows the local controller one turn later, which matters just after a restart.
  await new Promise<void>((resolve) => options.clock.soon(resolve));
  const peers = [...addressBook.peers()];
  return {
    node: self,
    clusterId: maps.map?.clusterId ?? clusterId,
    minLevel: levels.min,
    map: maps.map,
    retired: maps.retired,
    peers: peers.flatMap(([id, { address, incarnation }]) =>
      incarnation === null ? [] : { id, peer: address, incarnation },
    ),
    reaches: peers.map(([id]) => id).filter((id) => liveness.isReachable(id)),
    replicas,
    stopped: groups.filter((group) => running(host, group) === null && !corrupt.includes(group)),
  };
}

async function reportReplica({ self, clock }: SurvivorOptions, replica: Replica): Promise<ReplicaReport> {
  const role = await roleOf(clock, replica);
  const { group, id, lastIndex, conf } = replica;
  const { clockMs } = group === CONTROLLER_GROUP ? controllerMachineOf(replica) : kvMachineOf(replica);
  return { node: self.id, group, id, role, lastIndex, lastTerm: replica.termAt(lastIndex) ?? 0, conf, clockMs };
}

async function roleOf(clock: Clock, replica: Replica): Promise<ReplicaReport['role']> {
  if (!replica.isLeader) return replica.sealed ? 'sealed' : 'follower';
  const confirmed = await readBarrier(replica, clock, READ_BARRIER_TIMEOUT_MS);
  return confirmed && replica.confSettled && replica.conf.outgoing.length === 0 ? 'leader' : 'unconfirmed';
}

async function readCommits(replica: Replica, request: RequestOf<typeof recoveryMethods.commits>): Promise<CommitPage> {
  const machine = kvMachineOf(replica);
  const settled = new Map(request.settled);
  const isDoubtful = ({ manifest }: CommittedTxn): boolean =>
    manifest?.parts.some(({ shard, index }) => index > (settled.get(shard) ?? 0)) === true;
  const start = await machine.query(() => machine.history.locateTime(request.sinceMs));
  let commits: CommittedTxn[] = [];
  let through: number | null = request.after ?? start.after;
  for (let reads = 0; reads < READS_PER_PAGE && through !== null; reads++) {
    const after: number = through;
    const read = await machine.query(() => machine.history.read(after, READ_BYTES));
    commits = commits.concat(decodeCommits(read.events).filter(isDoubtful));
    through = read.through;
  }
  if (through === null) commits = commits.concat(unappliedTransactions(replica).commits.filter(isDoubtful));
  return { after: start.after, keptSinceMs: Math.min(start.keptSinceMs, machine.clockMs), commits, through };
}

function contentsOf(replica: Replica): ShardContents {
  const machine = kvMachineOf(replica);
  const prepared = [
    ...machine.txns.allPrepared().map((each) => ({ ...each, ...membersOf(each) })),
    ...unappliedTransactions(replica).prepared.map((each) => ({ ...each, clockMs: machine.clockMs })),
  ];
  return {
    applied: replica.applied,
    revision: machine.revision,
    clockMs: machine.clockMs,
    copies: machine.slotCopies(),
    sources: [...machine.handoffs],
    prepared: prepared.flatMap(({ id, index, clockMs, parts }) => {
      const slots = slotsOf(keysOfMembers(parts).map(({ slot }) => slot));
      return parts.flatMap((part, member) => {
        if (part === null) return [];
        const identity = id.serial === undefined ? { startedMs: part.startedMs } : { startedMs: 0, member };
        return { id, index, clockMs, ...identity, slots, keys: keysOf(part).map(({ name }) => name) };
      });
    }),
    records: machine.txns.allRecords(),
  };
}
