/**
 * Computes `/readyz`: a node is ready if it has the shard map, each of its replicas runs and knows its leader, and none
 * is being rebuilt. The last condition makes a rolling restart wait until full redundancy is restored.
 */

import type { GroupId } from '../../../../raft/index.js';
import { groupLabel, rebuildsOf } from '../../../../shardctrl/index.js';
import type { ReadinessView } from '../../../api/index.js';
import type { AdminContext } from '../admin-context.js';

export function readiness(context: AdminContext): ReadinessView {
  const { maps, readmission } = context;
  const { reason } = readmission;
  if (reason !== null) return { ready: false, checks: [{ name: 'cluster', ok: false, detail: reason }] };
  const detail = maps.map === null ? 'no shard map yet' : `epoch ${maps.epoch}`;
  const checks = [{ name: 'map', ok: maps.map !== null, detail }, ...replicaChecks(context)];
  return { ready: checks.every((check) => check.ok), checks };
}

function replicaChecks({ self, host, maps }: AdminContext): ReadinessView['checks'] {
  const checks = new Map<GroupId, { ok: boolean; detail: string }>();
  // A later, more specific cause replaces an earlier one.
  const fail = (group: GroupId, detail: string) => checks.set(group, { ok: false, detail });
  for (const group of [...host.groups(), ...host.unopenedGroups()]) {
    const leader = host.get(group)?.leaderNode ?? null;
    if (leader === null) fail(group, host.failed(group)?.reason ?? 'no leader known');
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
