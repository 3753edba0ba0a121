/** Converts a node of the shard map to its API form, with its health as seen from this node. */
import { groupLabel, isReplacing, type NodeEntry, type ShardMap } from '../../../../shardctrl/index.js';
import { CERTIFICATE_DAYS, DAY_MS } from '../../../api/auth/certificate-days.js';
import type { NodeView } from '../../../api/index.js';
import { CLOCK_WARNING_MS } from '../../../api/telemetry/node-concerns.js';
import { formatDuration } from '../../../api/text/duration.js';
import { withDetail } from '../../../cluster/peers/node-health.js';
import type { AdminContext } from '../admin-context.js';

export function nodeView(node: NodeEntry, map: ShardMap, { self, liveness, health }: AdminContext): NodeView {
  const { id, http, peer, labels } = node;
  const contact = isReplacing(map, id) ? 'replacing' : id === self ? 'healthy' : liveness.state(id);
  // A stall ends with the node's exit, and a restart will not help. It must not come to look like an ordinary outage.
  const stall = liveness.lastHeartbeat(id)?.problems?.filter(({ cause }) => cause === 'disk_stalled') ?? [];
  const isSilent = contact === 'down' || contact === 'suspect';
  const problems = (isSilent ? stall.map(withDetail) : health.reportedProblemsOf(id)).map((problem) => ({
    cause: problem.cause,
    ...(problem.groups !== null && { groups: problem.groups.map(groupLabel) }),
    detail: problem.detail,
  }));
  const ownState = map.draining.includes(id) ? 'draining' : problems.length > 0 ? 'degraded' : 'healthy';
  const { certificateExpiresMs: expiresMs, levelDb } = (id === self ? liveness : liveness.lastHeartbeat(id)) ?? {};
  return {
    id,
    http,
    peer,
    labels,
    state: contact === 'healthy' ? ownState : contact,
    ...(problems.length > 0 && { problems }),
    since: new Date(liveness.stateSinceMs(id)).toISOString(),
    ...(expiresMs !== undefined && { certificate_expires: new Date(expiresMs).toISOString() }),
    ...(levelDb && { leveldb: levelDb.build }),
  };
}

export function certificateWarnings(nodes: readonly NodeView[], nowMs: number): string[] {
  return nodes.flatMap(({ id, certificate_expires: expires }) => {
    if (expires === undefined || Date.parse(expires) > nowMs + CERTIFICATE_DAYS.warning * DAY_MS) return [];
    return `the certificate of ${id} ${Date.parse(expires) > nowMs ? 'expires' : 'expired'} at ${expires}; renew it`;
  });
}

export function clockWarnings(nodes: readonly NodeView[], { clusterClock, self }: AdminContext): string[] {
  return nodes.flatMap(({ id }) => {
    const errorMs = (id === self ? clusterClock.wallErrorMs() : clusterClock.wallErrorMs(id)) ?? 0;
    if (Math.abs(errorMs) <= CLOCK_WARNING_MS) return [];
    const offset = formatDuration(Math.round(Math.abs(errorMs) / 1_000) * 1_000);
    return `the clock of ${id} is ${offset} ${errorMs > 0 ? 'ahead of' : 'behind'} the cluster's time; correct it`;
  });
}

export function storageWarnings(nodes: readonly NodeView[], { liveness, self }: AdminContext): string[] {
  const ids = nodes.flatMap(({ id }) =>
    (id === self ? liveness : liveness.lastHeartbeat(id))?.levelDb?.warns ? id : [],
  );
  if (ids.length === 0) return [];
  return [
    `the published LevelDB binding on ${ids.join(', ')} does not verify block checksums; ` +
      "use the container image or run 'npm run build:leveldb'",
  ];
}
