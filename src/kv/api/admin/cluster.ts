/** Routes that read the cluster status and the shard map, and locate a key. */

import * as z from 'zod';
import { backupCorruption, lastBackup, lastRestorePoint } from './backup.ts';
import { balanceSummary } from './balance.ts';
import { finding } from './findings.ts';
import { restore } from './restore.ts';
import type { Routes } from './route.ts';
import { component, type Infer, integerIn, keyBytes, keyEncoding, slotRanges, strings, timestamp } from './schemas.ts';
import { upgrade } from './upgrade.ts';
import { verificationStatus } from './verification.ts';

export const levelDbBuild = z.enum(['patched', 'published']);

const nodeFields = { id: z.string(), http: z.string(), peer: z.string(), labels: z.record(z.string(), z.string()) };

export const problemCause = z.enum([
  'disk_stalled',
  'disk_slow',
  'disk_full',
  'replica_failed',
  'no_leader',
  'lagging',
  'slow',
  'supervisor_stalled',
]);

const problem = component('NodeProblem', {
  cause: problemCause,
  groups: strings.optional().describe('The affected shards or "controller"; absent if the whole node is affected'),
  detail: z.string(),
});

const nodeState = z.enum(['healthy', 'degraded', 'suspect', 'down', 'draining', 'replacing']);
const workerNumber = z.int().optional().describe('Present if the node has several workers');

const worker = component('Worker', {
  id: z.string().describe('Such as `n1@2`'),
  worker: z.int().describe('Counts from 1'),
  peer: z.string(),
  state: nodeState,
  since: timestamp,
});

export const node = component('Node', {
  ...nodeFields,
  state: nodeState.describe('`degraded` also if only some of its workers respond'),
  draining: z.boolean().optional().describe('Present while the node is being drained, also if it is down'),
  incarnation: z.string().optional().describe('Changes when the node joins again with an empty data directory'),
  problems: z.array(problem).optional().describe('Why the node is degraded, if it is'),
  since: timestamp,
  certificate_expires: timestamp.optional().describe("With TLS, when the first of the node's certificates expires"),
  leveldb: levelDbBuild.optional().describe('The build of LevelDB, if known. Only `patched` verifies every read'),
  workers: z.array(worker).optional().describe('Absent in the response of release 0.7.0'),
});

const member = component('Member', {
  node: z.string(),
  worker: workerNumber,
  next_worker: z.int().optional().describe('Present while the replica moves to another worker of the node'),
  role: z.string().describe('leader, follower, candidate, learner or unknown'),
  applied: z.int().nullable(),
  lag: z.int().nullable().describe("Entries behind the end of the leader's log"),
  state: z
    .string()
    .describe("ok, down, damaged, unsupported (needs a newer build), snapshot, or the cause of its node's problem"),
});

const shard = component('Shard', {
  id: z.string(),
  state: z.string().describe('ok, degraded, no_leader, creating or retiring'),
  slots: slotRanges,
  slot_count: z.int(),
  members: z.array(member),
  leader: z.string().nullable(),
  leader_worker: workerNumber,
  term: z.int().nullable(),
  keys: z.int().nullable(),
  bytes: z.int().nullable(),
  weight: z.number(),
  reads_per_s: z.number().nullable().describe('Keys read, averaged over rate_window_s; lists do not count'),
  writes_per_s: z.number().nullable().describe('Keys written or deleted, averaged over rate_window_s'),
});

const missingReplica = component('MissingReplica', {
  group: z.string().describe('A shard id, or "controller"'),
  node: z.string(),
  worker: workerNumber,
  since: timestamp,
  state: z.enum(['rebuilding', 'waiting', 'blocked']),
  reason: z.string(),
});

export const snapshotTransfer = component('SnapshotTransfer', {
  group: missingReplica.shape.group,
  from: z.string().describe("The node of the group's leader"),
  to: z.string(),
  bytes: z.int().describe('Bytes that the receiver has acknowledged'),
  total_bytes: z.int().describe('An estimate if the snapshot is sent as rows instead of files'),
  eta_ms: z.int().nullable().describe('The time left; null if it is unknown or the transfer makes no progress'),
});

const tolerance = component('Tolerance', {
  nodes: z.int(),
  hosts: z
    .int()
    .nullable()
    .describe('Null if no node has the label `host`, which defaults to its address unless that is loopback'),
  zones: z.int().nullable().describe('Null if no node has the label `zone`'),
});

const cluster = component('Cluster', {
  cluster_id: z.string(),
  epoch: z.int(),
  health: z.string().describe('A one-line summary'),
  tolerates: tolerance.describe(
    'How many can fail now with every group keeping a connected majority, in the worst case; 0 if a group has no leader',
  ),
  findings: z.array(finding).describe('Most severe first'),
  nodes: z.array(node),
  shards: z.array(shard),
  rate_window_s: z.int().describe("The shards' rates are averages over this many seconds"),
  certificate_warnings: strings.optional().describe('Certificates that expire within 30 days, if any'),
  clock_warnings: strings.optional().describe("Clocks that are over a second away from the cluster's time, if any"),
  storage_warnings: strings.optional().describe('Present if production nodes use the published build of LevelDB'),
  removed_running: strings.optional().describe('Removed nodes whose processes are still running, if any'),
  full_shards: strings.optional().describe('Shards that reject writes for lack of disk space, if any'),
  controller: z.object({ leader: z.string().nullable(), term: z.int().nullable(), members: strings }),
  balance: balanceSummary.nullable().describe("The controller's last balance check; null if unavailable"),
  last_restore_point: lastRestorePoint.exactOptional().describe('Present if a continuous backup has reported one'),
  backup_corruption: backupCorruption.exactOptional().describe('The last time that restore points were found corrupt'),
  last_backup: lastBackup
    .nullable()
    .optional()
    .describe('Null if there is none; absent if the controller has no leader'),
  verification: verificationStatus.optional().describe('Absent if no member of the controller responds'),
  upgrade: upgrade.optional().describe('Present while an upgrade is not finalized'),
  restore: restore.optional().describe('Present while a restore keeps the cluster closed'),
  missing_replicas: z.array(missingReplica).describe('Replicas on nodes that are down'),
  rebuilds: z
    .array(missingReplica.pick({ group: true, node: true }).extend({ cause: z.string() }))
    .describe('Lost or corrupt replicas that are being rebuilt on their own node, or are waiting for disk space there'),
  snapshot_transfers: z.array(snapshotTransfer).optional().describe('Snapshots in flight, if any'),
  diverged_replicas: z
    .array(missingReplica.pick({ group: true, node: true }).extend({ cause: z.string() }))
    .optional()
    .describe(
      'Replicas that have stopped because they disagree with their group about committed writes, if any. Their state as members is `damaged`',
    ),
});

const map = component('Map', {
  cluster_id: z.string(),
  epoch: z.int(),
  shards: z.array(
    z.object({
      id: z.string(),
      slots: slotRanges,
      members: strings,
      weight: z.number(),
      avoids: strings.optional().describe('Nodes excluded from automatic replica placement'),
    }),
  ),
  nodes: z.array(z.object(nodeFields)),
});

const routing = component('Routing', {
  cluster_id: z.string(),
  epoch: z.int(),
  tls: z.boolean().optional().describe('Whether the nodes require HTTPS'),
  nodes: z.array(z.object({ id: z.string(), http: z.string() })),
  shards: z.array(shard.pick({ id: true, slots: true, leader: true, leader_worker: true })),
});

const location = component('Location', {
  key: z.string(),
  key_encoding: keyEncoding,
  slot: z.int(),
  shard: z.string(),
  leader: z.string().nullable(),
  members: strings,
  epoch: z.int(),
});

export const clusterRoutes = {
  cluster: {
    method: 'GET',
    path: '/v1/cluster',
    summary: 'Get the status of the nodes, shards and controller',
    permission: 'monitor',
    response: cluster,
  },
  map: {
    method: 'GET',
    path: '/v1/cluster/map',
    summary: 'Get the shard map',
    permission: 'monitor',
    query: z
      .object({
        epoch: integerIn(0)
          .optional()
          .describe('Return the map of this epoch. Epoch 1 and at least the last 1,024 are kept'),
        wait_epoch: integerIn(0).optional().describe('Wait for this epoch; on timeout, return the current map'),
      })
      .refine(
        (query) => query.epoch === undefined || query.wait_epoch === undefined,
        'epoch and wait_epoch are mutually exclusive',
      ),
    response: map,
    errors: { 410: 'The epoch is no longer kept' },
    longPoll: true,
  },
  routing: {
    method: 'GET',
    path: '/v1/routing',
    summary: 'Get what a client needs to send requests straight to shard leaders',
    permission: 'authenticated',
    response: routing,
  },
  time: {
    method: 'GET',
    path: '/v1/time',
    summary: "Get the current time according to most nodes' clocks",
    permission: 'authenticated',
    response: component('Time', { time: timestamp }),
  },
  limits: {
    method: 'GET',
    path: '/v1/limits',
    summary: 'Get the size of the largest key and value that this node accepts',
    permission: 'authenticated',
    response: component('SizeLimits', {
      key_bytes: z.int(),
      value_bytes: z.int(),
      level: z.int().describe('The active feature level'),
    }),
  },
  locate: {
    method: 'GET',
    path: '/v1/cluster/locate',
    summary: 'Find the slot, shard and leader of a key',
    permission: 'monitor',
    query: z.object({ key: keyBytes }),
    response: location,
  },
} as const satisfies Routes;

export type ProblemCause = z.infer<typeof problemCause>;
export type NodeView = Infer<typeof node>;
export type MissingReplicaView = Infer<typeof missingReplica>;
export type SnapshotTransferView = Infer<typeof snapshotTransfer>;
export type ClusterView = Infer<typeof cluster>;
export type ClusterAssessment = Pick<ClusterView, 'health' | 'tolerates' | 'findings'>;
export type MapView = Infer<typeof map>;
export type RoutingView = Infer<typeof routing>;
export type LocateView = Infer<typeof location>;

/** Why a node sends its clients to other nodes. */
export type OutOfService = 'stopping' | 'drained' | 'removed' | 'isolated';

/** The body of `/readyz?verbose`. */
export interface ReadinessView {
  readonly ready: boolean;
  readonly checks: readonly ReadinessCheck[];
}

interface ReadinessCheck {
  readonly name: string;
  readonly ok: boolean;
  readonly detail: string;
  /** Only in a node with several workers. */
  readonly worker?: number;
}

/** True for the checks of the node itself, not its replicas. If they pass, the node can forward requests. */
export const isServingCheck = ({ name }: ReadinessCheck): boolean =>
  ['cluster', 'map', 'level', 'service', 'tokens', 'disk'].includes(name);
