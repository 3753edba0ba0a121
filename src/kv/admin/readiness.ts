/** Computes `/readyz`: a node is ready if it has the shard map and each of its replicas runs and knows its leader. */
import { CONTROLLER_GROUP, shardName } from '../../shardctrl/index.js';
import type { ReadinessView } from '../api/index.js';
import type { AdminContext } from './admin-context.js';

export function readiness({ self, maps, host }: AdminContext): ReadinessView {
  const checks = [
    {
      name: 'map',
      ok: maps.map !== null,
      detail: maps.map === null ? 'no shard map yet' : `epoch ${maps.epoch}`,
    },
  ];
  for (const group of host.groups()) {
    const replica = host.get(group);
    if (replica === undefined || maps.retired.includes(group)) continue;
    const leader = replica.damage === null ? replica.leaderNode : null;
    const name = group === CONTROLLER_GROUP ? 'controller' : shardName(group);
    const detail = replica.damage ?? (leader === null ? 'no leader known' : `led by ${leader}`);
    checks.push({ name, ok: leader !== null, detail });
  }
  const damagedController = host.damaged(CONTROLLER_GROUP);
  if (damagedController !== undefined && host.get(CONTROLLER_GROUP) === undefined) {
    checks.push({ name: 'controller', ok: false, detail: damagedController.reason });
  }
  for (const shard of maps.map?.shards ?? []) {
    const isMember = shard.members.some((member) => member.node === self);
    if (isMember && host.get(shard.id) === undefined) {
      const damaged = host.damaged(shard.id);
      checks.push({ name: shardName(shard.id), ok: false, detail: damaged?.reason ?? 'replica not created yet' });
    }
  }
  return { ready: checks.every((check) => check.ok), checks };
}
