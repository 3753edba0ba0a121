/**
 * Decides what is wrong with the cluster, and how many failures it would survive. `quorate status`, the console and the
 * metrics only present the result. See docs/design/status.md.
 */

import type { GroupId, NodeId } from '../../../../raft/index.ts';
import {
  inSameNode,
  isFirstWorker,
  namesOfWorkers,
  namesWorker,
  nodeOfWorker,
  nodesOfWorkers,
  workerNameOf,
} from '../../../../raft/transport/worker-id.ts';
import {
  activeNodes,
  CONTROLLER_GROUP,
  compareNodeIds,
  countNodes,
  desiredSize,
  groupName,
  groupOf,
  groupsOf,
  hasMajority,
  hasReplicaOn,
  isFormed,
  isNewIncarnation,
  isRecovering,
  isRestoring,
  missingLinks,
  nodeIdsOf,
  nodesOf,
  poorlySpread,
  REPLICAS_DEFAULT,
  rebuildsOf,
  type ShardMap,
  toleranceOf,
  workersOf,
} from '../../../../shardctrl/index.ts';
import { FINDING_CODES, type Finding, type FindingCode, findingOf } from '../../../api/admin/findings.ts';
import { CERTIFICATE_DAYS, DAY_MS } from '../../../api/auth/certificate-days.ts';
import { FULL_DISK_REMEDY } from '../../../api/data/growth-limits.ts';
import type { ClusterAssessment, ClusterView, NodeView } from '../../../api/index.ts';
import { defaultShardsFor } from '../../../api/limits/cluster-limits.ts';
import { affectsHealth, hasHealthyMembers } from '../../../api/telemetry/cluster-status.ts';
import { CLOCK_WARNING_MS } from '../../../api/telemetry/node-concerns.ts';
import { formatDuration } from '../../../api/text/duration.ts';
import { listText } from '../../../api/text/list.ts';
import { escapeControls } from '../../../api/text/terminal.ts';
import type { PlanShards } from '../../../cluster/map/controller-methods.ts';
import { reportedFault } from '../../../cluster/membership/stop-guard.ts';
import { LOST_SHARD_REMEDY } from '../../../cluster/outages/shard-outages.ts';
import type { AuthMode } from '../../../cluster/peers/node-liveness.ts';
import type { AdminContext } from '../admin-context.ts';
import { unjoinedWorkers } from './node-view.ts';

/** More nodes than this in the same state share one finding. */
const MAX_SEPARATE_NODES = 3;
/** Hashed shards reach the size for a split together, so one full disk can block dozens of splits. */
const MAX_OBSTACLES = 4;
/** The alert uses the same share. */
const QUOTA_WARNING_SHARE = 0.8;
/** Allows for a daily backup that takes an hour. The alert uses the same age. */
const MAX_BACKUP_AGE_MS = 25 * 3_600_000;

/** The state of the cluster, from a poll of all nodes or from their last heartbeats. */
export interface Observation {
  readonly map: ShardMap;
  /** One for each worker. */
  readonly nodes: readonly NodeView[];
  /** True if the node responds, directly or through a relay. */
  readonly responds: (node: NodeId) => boolean;
  readonly hasLeader: (group: GroupId) => boolean;
  /** Undefined if the node does not respond or lacks the replica. */
  readonly replicaState: (node: NodeId, group: GroupId) => 'ok' | 'damaged' | 'snapshot' | undefined;
  /** The shards that a plan is creating or retiring, unless they have a fault. */
  readonly resharding: readonly GroupId[];
  /** The unfinished plan. Null if there is none, or the controller did not respond. */
  readonly plan: PlanShards | null;
  readonly autoReplace: boolean;
  /** The controller leader's `automationFindings`. */
  readonly automation: readonly Finding[];
  readonly diverged: NonNullable<ClusterView['diverged_replicas']>;
  readonly verification: ClusterView['verification'];
  readonly lastBackup: ClusterView['last_backup'];
  readonly backupCorruption: ClusterView['backup_corruption'];
  readonly lastPoint: ClusterView['last_restore_point'];
}

export function assessCluster(seen: Observation, context: AdminContext): ClusterAssessment {
  const { map } = seen;
  const { liveness, health } = context;
  const checks = [
    dataFindings,
    planFindings,
    leaderFindings,
    nodeFindings,
    configurationFindings,
    linkFindings,
    maintenanceFindings,
    workerFindings,
    quotaFindings,
  ];
  const findings = checks.flatMap((check) => [...check(seen, context)]);
  const servesKeys = findings.every(({ severity }) => severity !== 'critical');
  if (!seen.hasLeader(CONTROLLER_GROUP)) findings.push(...controllerOutage(seen, context, servesKeys));
  const isOpen = !findings.some(({ code }) =>
    ['tokens_expired', 'restore_in_progress', 'level_too_low', 'keys_locked'].includes(code),
  );
  findings.push(...redundancyFindings(seen, context, isOpen));
  findings.push(...seen.automation);
  findings.sort((a, b) => FINDING_CODES.indexOf(a.code) - FINDING_CODES.indexOf(b.code));
  const tolerates = toleranceOf(map, {
    counts: (node, group) =>
      seen.replicaState(node, group) === 'ok' &&
      (seen.hasLeader(group) || seen.resharding.includes(group)) &&
      !liveness.isStopping(node) &&
      reportedFault(health, node, group) === null,
    linked: (a, b) => !liveness.isLinkDown(a, b),
  });
  const summary = findings.filter(affectsHealth).map(({ message }) => message);
  const serving = map.shards.length === 1 ? 'the only shard serves' : `all ${map.shards.length} shards serve`;
  if (hasHealthyMembers(findings)) summary.push(`${serving} on ${countNodes(map.nodes)} healthy nodes`);
  return { health: summary.join('; '), tolerates, findings };
}

/** What the controller's drivers wait for, and which losses they could not repair. Empty except on the controller leader. */
export function automationFindings({ automation }: AdminContext): Finding[] {
  const { obstacles, irreplaceable } = automation();
  const findings = obstacles.slice(0, MAX_OBSTACLES).map(({ task, reason }, i) => {
    const more = i === MAX_OBSTACLES - 1 ? obstacles.length - MAX_OBSTACLES : 0;
    return findingOf(
      'automation_blocked',
      `${task} is waiting: ${reason}${more > 0 ? ` (${more} more are waiting)` : ''}`,
    );
  });
  const [first, ...others] = [...irreplaceable.keys()].sort(compareNodeIds);
  if (first === undefined) return findings;
  const rest = others.length === 0 ? '' : ` (nor of ${listed(others)})`;
  const text = `the cluster could not absorb the loss of ${first}${rest}: ${irreplaceable.get(first)}`;
  return [...findings, findingOf('no_spare_capacity', text)];
}

/** Lists groups, or any texts, as `s1, s2 and 40 more`. */
function listed(items: readonly (GroupId | string)[]): string {
  return listText([...new Set(items)].map((item) => (typeof item === 'string' ? item : groupName(item))));
}

/** One finding about all the groups or nodes, if there are any. `predicate` gives its verb in both numbers: `is|are`. */
function about(code: FindingCode, subjects: readonly (GroupId | NodeId)[], predicate: string): Finding[] {
  const text = predicate.replace(/(\w+)\|(\w+)/, new Set(subjects).size === 1 ? '$1' : '$2');
  return subjects.length === 0 ? [] : [findingOf(code, `${listed(subjects)} ${text}`)];
}

/** Names the workers by their nodes, except where only some of a node's workers are meant. */
const named = (ids: readonly NodeId[], { map }: Pick<Observation, 'map'>): string[] =>
  namesOfWorkers(
    ids,
    map.nodes.map(({ id }) => id),
  );

const inSeconds = (ms: number): string => formatDuration(Math.round(ms / 1_000) * 1_000);

function* dataFindings({ map, diverged, verification }: Observation, { diskSpace, maps }: AdminContext) {
  for (const { group, node, cause } of diverged) {
    const text = `${group} on ${nodeOfWorker(node)} has diverged and may hold the only copy of acknowledged writes (${cause})`;
    yield findingOf('replica_diverged', `${text}: see docs/runbooks/diverged-replica.md`);
  }
  if (isRestoring(map)) {
    const { phase } = map.restore!;
    const hint = phase === 'loading' ? "; if it was interrupted, run it again or 'quorate restore --abort'" : '';
    yield findingOf('restore_in_progress', `a restore is in progress (${phase}): keys are not served${hint}`);
  }
  if (maps.levelError !== null) yield findingOf('level_too_low', maps.levelError.detail);
  if (isRecovering(map))
    yield findingOf('recovery_unfinished', "'quorate recover' has not finished: run it again if it was interrupted");
  const full = map.shards.flatMap(({ id }) => (diskSpace.acceptsWrites(id) ? [] : id));
  yield* about('shard_full', full, `rejects|reject writes that add data: ${FULL_DISK_REMEDY}`);
  const different = (verification?.problems ?? []).flatMap(({ shard, result, detail }) =>
    result === 'differences' ? `${shard} (${detail})` : [],
  );
  if (different.length > 0)
    yield findingOf('verification_differences', `verification found differences in ${listed(different)}`);
}

function* quotaFindings(_: Observation, { quotaUsage }: AdminContext) {
  const texts = quotaUsage.quotas
    .map(({ prefix, limitBytes, ledger }) => ({ prefix, share: ledger.usedBytes / limitBytes }))
    .filter(({ share }) => share >= QUOTA_WARNING_SHARE)
    .sort((a, b) => b.share - a.share)
    .map(({ prefix, share }) => `${escapeControls(JSON.stringify(prefix))} (${Math.floor(100 * share)} %)`);
  if (texts.length > 0)
    yield findingOf(
      'quota_low',
      `little or nothing is left of the quota of ${listed(texts)}: see 'quorate quota list'`,
    );
}

function* planFindings(seen: Observation, context: AdminContext) {
  const { plan, resharding } = seen;
  const name = plan === null ? 'a plan' : `plan ${plan.id}`;
  // A new shard may lack a leader for a long time, so `leaderFindings` leaves it out.
  const leaderless = resharding.filter((shard) => !seen.hasLeader(shard));
  const advice = "if that lasts, run 'quorate reshard cancel', and if the rollback waits too, 'quorate recover'";
  for (const { message } of lostMajorities('plan_blocked', leaderless, seen, context, advice))
    yield findingOf('plan_blocked', `${name} cannot proceed: ${message}`);
  // A paused plan changes nothing, so it is no reason to delay a restart. It is easily forgotten, however.
  if (plan?.status === 'paused') {
    const effect = 'no other plan, automatic split or upgrade can proceed';
    yield findingOf(
      'plan_paused',
      `${name} is paused, and ${effect}: run 'quorate reshard resume' or 'quorate reshard cancel'`,
    );
  } else yield* about('resharding', resharding, `is|are being created or retired by ${name}`);
}

function* leaderFindings(seen: Observation, context: AdminContext) {
  const shards = seen.map.shards.flatMap(({ id }) => (seen.hasLeader(id) || seen.resharding.includes(id) ? [] : id));
  yield* about('no_leader', shards, 'has|have no leader and cannot serve');
  yield* lostMajorities('majority_lost', shards, seen, context);
  const locks = stuckLocks(seen, context);
  if (locks.length === 0) return;
  // The keys are not named, because a token may read the status without being allowed to read them.
  const counts = ['key', 'range'].flatMap((kind) => {
    const { length } = locks.filter((lock) => lock.kind === kind);
    return length === 0 ? [] : `${length} ${kind}${length === 1 ? '' : 's'}`;
  });
  const keys = `${counts.join(' and ')} on ${listed(locks.map(({ shard }) => shard))}`;
  const homes = listed(locks.map(({ home }) => home));
  const cause = `locked by transactions that only ${homes} can decide`;
  const remedy = `the locks are released when that shard has a majority again: ${LOST_SHARD_REMEDY}`;
  yield findingOf('keys_locked', `${keys} ${locks.length === 1 ? 'is' : 'are'} ${cause}; ${remedy}`);
}

/** The locks that lost shards hold on the keys of shards that have a leader. */
function stuckLocks({ hasLeader }: Observation, { outages, maps }: AdminContext) {
  const locks = [
    ...outages.locks.all.map(({ slot, home }) => ({ kind: 'key', shard: maps.ownerOf(slot), home })),
    ...outages.locks.ranges.map(({ shard, home }) => ({ kind: 'range', shard, home })),
  ];
  return locks.filter(({ shard, home }) => hasLeader(shard) && !hasLeader(home)).sort((a, b) => a.shard - b.shard);
}

/** Finds the groups that no election can help. No rebuild can either, because it needs a leader. */
function lostMajorities(
  code: FindingCode,
  leaderless: readonly GroupId[],
  seen: Observation,
  context: AdminContext,
  advice = "unless the network is partitioned or these members can return with intact data, run 'quorate recover'",
) {
  const causes: string[] = [];
  const lost = leaderless.filter((group) => {
    const { members, joining, rebuilds = [] } = groupOf(seen.map, group)!;
    // A learner may have become a voter just before the leader failed, which the map then never shows.
    const losses = [...members, ...joining].flatMap(({ node, replica }) => {
      const name = nodeOfWorker(node);
      const down = workersOf(seen.map, node).flatMap(({ id }) => (context.liveness.isDown(id) ? id : []));
      if (down.includes(node)) return `${named(down, seen).find((each) => namesWorker(each, node))} is down`;
      if (context.losses.corruptReplicas(node).some((corrupt) => corrupt.group === group))
        return `${name} has corrupt data`;
      if (rebuilds.some((rebuild) => rebuild.replica === replica)) return `${name} awaits a rebuild`;
      return seen.replicaState(node, group) === 'damaged' ? `a replica on ${name} has stopped` : [];
    });
    if (2 * losses.length < members.length) return false;
    causes.push(...losses);
    return true;
  });
  // To a node that is cut off, a majority that still serves looks lost too.
  const seenBy = `as seen from ${nodeOfWorker(context.self)} (${listed(causes)})`;
  return about(code, lost, `has|have no majority ${seenBy}: ${advice} (docs/runbooks/lost-majority.md)`);
}

/** Shards work without the controller, but each node accepts stored tokens only for `auth.cache_ms` longer. */
function* controllerOutage(seen: Observation, context: AdminContext, servesKeys: boolean) {
  const { self, auth, liveness } = context;
  const running = seen.nodes.map(({ id }) => id).filter(seen.responds);
  const leftMsOf = (id: NodeId): number =>
    (id === self ? auth : liveness.lastHeartbeat(id))?.tokensLeftMs ?? Number.POSITIVE_INFINITY;
  const expired = running.filter((id) => leftMsOf(id) === 0);
  const until = 'until the controller is back';
  yield* about(
    'tokens_expired',
    named(expired, seen),
    `rejects|reject requests with 503 ${until}: cached tokens have run out`,
  );
  const leftMs = Math.min(...running.map(leftMsOf));
  if (leftMs > 0 && Number.isFinite(leftMs))
    yield findingOf('tokens_expiring', `cached tokens run out in ${inSeconds(leftMs)}: requests then get 503 ${until}`);
  // Heartbeats may be late, so with tokens in use there is no promise that every node still accepts them.
  const served = servesKeys && !Number.isFinite(leftMs) ? 'keys are served, ' : '';
  yield findingOf('controller_no_leader', `the controller has no leader: ${served}the map cannot change`);
  yield* lostMajorities('controller_majority_lost', [CONTROLLER_GROUP], seen, context);
}

/** @param isOpen false if some requests are rejected although their shard has a leader */
function* redundancyFindings(
  { map, hasLeader, replicaState, responds }: Observation,
  { health }: AdminContext,
  isOpen: boolean,
) {
  const isDegraded = (group: GroupId): boolean => {
    const entry = groupOf(map, group)!;
    const works = (node: NodeId) => replicaState(node, group) === 'ok' && health.problemOf(node, group) === undefined;
    return isFormed(entry) && hasLeader(group) && (!nodesOf(entry).every(works) || (entry.rebuilds?.length ?? 0) > 0);
  };
  const degraded = map.shards.filter(({ id }) => isDegraded(id));
  // A leader that has lost its majority can commit nothing, but takes an election timeout to step down.
  const serves = isOpen && degraded.every((shard) => hasMajority(nodesOf(shard), responds));
  yield* about(
    'shard_degraded',
    degraded.map(({ id }) => id),
    `is|are degraded${serves ? ' but still serving' : ''}`,
  );
  yield* about('controller_degraded', [CONTROLLER_GROUP].filter(isDegraded), 'is degraded');

  const rebuilds = rebuildsOf(map);
  const rebuilding = rebuilds.flatMap(({ node, outOfSpace }) => (outOfSpace ? [] : nodeOfWorker(node)));
  yield* about('replica_missing', rebuilding, 'has|have replicas to rebuild');
  for (const id of nodeIdsOf(map.nodes)) {
    const groups = rebuilds.flatMap(({ node, group, outOfSpace }) => (outOfSpace && inSameNode(node, id) ? group : []));
    if (groups.length > 0)
      yield findingOf('replica_missing', `${id} has given up its replica of ${listed(groups)} for lack of disk space`);
  }

  // A group that is about to grow is worth waiting for. A group that is meant to be this small is not.
  const nodes = activeNodes(map);
  for (const [size, text] of [
    [1, 'only one replica'],
    [2, 'two replicas: writes stop if one node fails'],
  ] as const) {
    const small = groupsOf(map).filter(([, { members }]) => members.length === size);
    const growing = small.flatMap(([group, entry]) => (desiredSize(map, group, entry, nodes) > size ? group : []));
    const staying = small.flatMap(([group]) => (group === CONTROLLER_GROUP || growing.includes(group) ? [] : group));
    yield* about('replica_missing', growing, `has|have ${text}`);
    yield* about('few_replicas', staying, `has|have ${text}`);
  }

  for (const label of ['host', 'zone'] as const) {
    const found = poorlySpread(map, label, responds);
    const [groups, domains] = [found.map(({ group }) => group), found.map(({ domain }) => domain)];
    const text = `would not survive the failure of one ${label} (${listed(domains)})`;
    yield* about('poor_spread', groups, `${text}, although the nodes allow a better spread`);
  }
}

function* nodeFindings(seen: Observation, context: AdminContext) {
  const { removedIds } = context;
  for (const id of removedIds.running()) yield findingOf('removed_node_running', removedIds.describeRunning(id));
  const unjoined = unjoinedWorkers(seen.map, context).map(({ id }) => id);
  yield* about('node_down', unjoined, `has|have not joined: see the log of ${listed(nodesOfWorkers(unjoined))}`);
  const byState = new Map<string, { code: FindingCode; ids: NodeId[] }>();
  for (const node of seen.nodes) {
    const [code, state] = nodeFault(node, seen, context) ?? [];
    if (code && state) byState.set(state, { code, ids: [...(byState.get(state)?.ids ?? []), node.id] });
  }
  for (const [state, { code, ids }] of byState) {
    const names = named(ids, seen).sort(compareNodeIds);
    if (names.length > MAX_SEPARATE_NODES) yield* about(code, names, `is|are ${state}${wholeZones(ids, seen.nodes)}`);
    else yield* names.flatMap((name) => about(code, [name], `is|are ${state}`));
  }
}

/** Names the zones whose nodes are all among `ids`, which a shortened list of nodes would not reveal. */
function wholeZones(ids: readonly NodeId[], nodes: readonly NodeView[]): string {
  const zones = new Set(nodes.flatMap(({ labels }) => labels['zone'] ?? []));
  for (const { id, labels } of nodes) if (!ids.includes(id)) zones.delete(labels['zone'] ?? '');
  return zones.size === 0 ? '' : ` (all of zone ${listed([...zones])})`;
}

function nodeFault(
  { id, state, problems, draining }: NodeView,
  { map, responds, autoReplace }: Observation,
  { self, liveness, losses, diskSpace }: AdminContext,
): readonly [FindingCode, state: string] | null {
  if (state === 'replacing') return ['node_down', 'being replaced: it must start with an empty data_dir'];
  const node = nodeOfWorker(id);
  // On an empty disk, the other workers start only once the first has been readmitted.
  const isClaimed = (each: NodeId) => losses.claimants(each).some((claimant) => isNewIncarnation(map, claimant));
  if (state === 'down' && (isClaimed(id) || isClaimed(node))) {
    const next = autoReplace ? 'waiting for its automatic replacement' : `run 'quorate nodes replace ${node}'`;
    return ['node_down', `running without its data: ${next}`];
  }
  const summary = state === 'down' ? 'down, last seen degraded' : 'degraded';
  if (problems) return ['node_degraded', `${summary}: ${problems.map(({ detail }) => detail).join(', ')}`];
  if (responds(id) && liveness.relaysTo(id).length > 0 && (state === 'suspect' || liveness.isLinkDown(self, id)))
    return ['link_down', `unreachable from ${nodeOfWorker(self)} but reachable from other nodes`];
  if (state === 'down' || state === 'suspect') return ['node_down', draining ? `${state} and being drained` : state];
  if (liveness.isStopping(id)) return ['node_leaving', 'stopping'];
  if (state === 'draining') return ['node_leaving', state];
  return diskSpace.isNearlyFull(id) ? ['disk_low', 'short of disk space'] : null;
}

/** Reports nodes whose configurations contradict each other. A node that does not respond may have been changed since. */
function* configurationFindings({ nodes, responds }: Observation, context: AdminContext) {
  const { self, liveness, openAccess, losses, commonSettings } = context;
  const running = nodes.map(({ id }) => id).filter(responds);
  const withAuth = (mode: AuthMode): NodeId[] =>
    nodesOfWorkers(running.filter((id) => (id === self ? openAccess.mode : liveness.lastHeartbeat(id)?.auth) === mode));
  const remedy = 'set auth.root_token_file on every node';
  yield* about('auth_missing', withAuth('refusing'), `has|have no auth settings and cannot serve clients: ${remedy}`);
  if (withAuth('required').length > 0)
    yield* about('auth_incomplete', withAuth('open'), `serves|serve anyone, but other nodes require tokens: ${remedy}`);

  for (const id of nodesOfWorkers(losses.duplicates().map(({ node }) => node))) {
    const advice = responds(id)
      ? 'stop it, or give it another id; the log has its address'
      : `it appeared while ${id} was running, so only 'quorate nodes replace ${id}' makes it the replacement`;
    yield findingOf('duplicate_node', `a second process has the id ${id}, with another data_dir: ${advice}`);
  }

  for (const { setting, nodesByValue } of commonSettings.differences(running)) {
    // The digest of a token file would let a `monitor` token test guesses of the root token.
    const textOf = (value: string, i: number): string =>
      setting.endsWith('_token_file') ? `${i === 0 ? 'one set of tokens' : 'another'}` : value;
    const values = [...nodesByValue].map(([value, ids], i) => `${textOf(value, i)} on ${listed(nodesOfWorkers(ids))}`);
    yield findingOf('settings_differ', `${setting} should be equal on all nodes, but is ${values.join(', and ')}`);
  }
}

/** Reports the links between other nodes. `nodeFault` reports those of this node. */
function* linkFindings({ nodes, responds }: Observation, { self, liveness }: AdminContext) {
  const peers = nodes.flatMap(({ id }) => (id !== self && responds(id) ? id : []));
  const links = missingLinks(peers, (a, b) => !liveness.isLinkDown(a, b)).map((pair) =>
    (inSameNode(...pair) ? pair.map(workerNameOf) : pair.map(nodeOfWorker).sort(compareNodeIds)).join(' and '),
  );
  if (links.length > 0) yield findingOf('link_down', `the link is broken between ${listed(links)}`);
}

function* maintenanceFindings(seen: Observation, { self, clock, clusterClock, liveness }: AdminContext) {
  const { nodes, lastBackup, lastPoint, backupCorruption, verification } = seen;
  if (backupCorruption?.healed === false) {
    const text = "recent writes cannot be restored until a new full backup is complete; see 'quorate backup verify'";
    yield findingOf('backup_corrupt', `the continuous backup has a corrupt or missing file: ${text}`);
  }
  if (lastPoint?.overdue) {
    const text = `no restore point since ${lastPoint.created}; check 'quorate backup create --follow'`;
    yield findingOf('backup_overdue', `the continuous backup is overdue: ${text}`);
  } else if (lastBackup && clusterClock.unixMs() - Date.parse(lastBackup.created) > MAX_BACKUP_AGE_MS)
    yield findingOf('backup_overdue', `a backup is overdue: none has completed since ${lastBackup.created}`);
  if (verification?.overdue) {
    const text = `verification is overdue: a shard has not been verified since ${verification.oldest}`;
    yield findingOf('verification_overdue', text);
  }
  for (const { id, certificate_expires: expires } of nodes.filter(({ id }) => isFirstWorker(id))) {
    const leftMs = expires === undefined ? Number.POSITIVE_INFINITY : Date.parse(expires) - clock.wallMs();
    if (leftMs <= CERTIFICATE_DAYS.warning * DAY_MS) {
      const verb = leftMs > 0 ? 'expires' : 'expired';
      yield findingOf('certificate_expiring', `the certificate of ${id} ${verb} at ${expires}; renew it`);
    }
    const errorMs = (id === self ? clusterClock.wallErrorMs() : clusterClock.wallErrorMs(id)) ?? 0;
    if (Math.abs(errorMs) > CLOCK_WARNING_MS) {
      const offset = `${inSeconds(Math.abs(errorMs))} ${errorMs > 0 ? 'ahead of' : 'behind'}`;
      yield findingOf('clock_offset', `the clock of ${id} is ${offset} the cluster's time; correct it`);
    }
  }
  const ids = nodes.flatMap(({ id }) =>
    (id === self ? liveness : liveness.lastHeartbeat(id))?.levelDb?.warns ? nodeOfWorker(id) : [],
  );
  if (ids.length > 0) {
    const text = `the published LevelDB binding on ${listed(ids)} does not verify block checksums`;
    yield findingOf('leveldb_unpatched', `${text}; unset QUORATE_LEVELDB, and build the patched LevelDB`);
  }
}

/** A worker without a replica only takes requests off the others. */
function* workerFindings({ map, plan }: Observation) {
  const workers = activeNodes(map);
  const replicas = Math.max(REPLICAS_DEFAULT, ...map.shards.map((shard) => shard.replicas));
  const shards = defaultShardsFor(workers.length, replicas);
  if (plan !== null || shards <= map.shards.length || countNodes(workers) === workers.length) return;
  const idle = workers.filter(({ id }) => !map.shards.some((shard) => hasReplicaOn(shard, id))).length;
  const text = `${idle} of ${workers.length} workers hold no shard: run 'quorate reshard --shards ${shards}' to use them`;
  yield findingOf('idle_workers', text);
}
