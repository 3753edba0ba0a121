/**
 * Computes `/readyz`: a node is ready if it has the shard map, it is not degraded, and each of its replicas knows its
 * leader and has caught up. A rolling restart thus waits until full redundancy is restored.
 */

import type { GroupId, NodeId } from '../../../../raft/index.ts';
import { countNodes, groupLabel, rebuildsOf } from '../../../../shardctrl/index.ts';
import type { ReadinessView } from '../../../api/index.ts';
import { describeProblem } from '../../../cluster/peers/node-health.ts';
import type { AdminContext } from '../admin-context.ts';

export function readiness(context: AdminContext): ReadinessView {
  const { maps, readmission, outdatedPeers } = context;
  const reason = readmission.reason ?? outdatedPeers.reason;
  if (reason !== null) return { ready: false, checks: [{ name: 'cluster', ok: false, detail: reason }] };
  const detail = maps.map === null ? 'no shard map yet' : `epoch ${maps.epoch}`;
  const checks = [
    { name: 'map', ok: maps.map !== null, detail },
    ...(maps.levelError === null ? [] : [{ name: 'level', ok: false, detail: maps.levelError.detail }]),
    ...serviceCheck(context),
    ...tokenCheck(context),
    ...diskCheck(context),
    ...replicaChecks(context),
  ];
  return { ready: checks.every((check) => check.ok), checks };
}

function serviceCheck({ self, service: { reason } }: AdminContext): ReadinessView['checks'] {
  const cause = reason === 'isolated' ? ': it reaches no majority of the nodes or of any shard' : '';
  return reason === null ? [] : [{ name: 'service', ok: false, detail: `${self} is ${reason}${cause}` }];
}

function tokenCheck({ auth, openAccess }: AdminContext): ReadinessView['checks'] {
  if (openAccess.refusal !== null) return [{ name: 'tokens', ok: false, detail: openAccess.refusal }];
  const detail = 'the controller is unreachable and the cached tokens have run out, so requests get 503';
  return auth.rejectsStoredTokens ? [{ name: 'tokens', ok: false, detail }] : [];
}

/**
 * This check also takes the node out of load balancers. It applies only while most nodes have working disks, because
 * storage that is slow or full everywhere must not leave clients without any node. The replicas' checks fail anyway.
 */
function diskCheck({ self, maps, liveness, health }: AdminContext): ReadinessView['checks'] {
  const diskProblem = (node: NodeId) => health.problemsOf(node).find(({ groups }) => groups === null);
  const problem = diskProblem(self);
  if (problem === undefined) return [];
  const nodes = maps.map?.nodes ?? [];
  const working = nodes.filter(({ id }) => liveness.isHealthy(id) && diskProblem(id) === undefined);
  return 2 * countNodes(working) > countNodes(nodes)
    ? [{ name: 'disk', ok: false, detail: describeProblem(problem) }]
    : [];
}

function replicaChecks({ self, host, maps, health }: AdminContext): ReadinessView['checks'] {
  const checks = new Map<GroupId, { ok: boolean; detail: string }>();
  // A later, more specific cause replaces an earlier one.
  const fail = (group: GroupId, detail: string) => checks.set(group, { ok: false, detail });
  for (const group of [...host.groups(), ...host.unopenedGroups()]) {
    const replica = host.get(group);
    const leader = replica?.leaderNode ?? null;
    const problem = health.problemOf(self, group);
    const cause = host.failed(group)?.reason ?? (problem && describeProblem({ ...problem, groups: null }));
    if (cause !== undefined || leader === null) fail(group, cause ?? 'no leader known');
    else if (maps.membersOf(group).includes(self) && health.isResuming(replica!)) fail(group, 'catching up');
    else checks.set(group, { ok: true, detail: `led by ${leader}` });
  }
  for (const { id } of maps.map?.shards ?? []) {
    if (!checks.has(id) && maps.membersOf(id).includes(self)) fail(id, 'replica not created yet');
  }
  for (const { group, reason } of host.corrupt())
    fail(group, `corrupt: ${reason}; a rebuild needs a healthy majority of the other members`);
  for (const { group, node, cause } of maps.map === null ? [] : rebuildsOf(maps.map)) {
    if (node === self) fail(group, `rebuilding: ${cause}`);
  }
  for (const { group, reason } of host.diverged()) fail(group, `diverged: ${reason}; its files are kept`);
  return [...checks]
    .filter(([group]) => maps.isActive(group))
    .map(([group, check]) => ({ name: groupLabel(group), ...check }));
}
