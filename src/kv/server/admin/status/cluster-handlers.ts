/** Handles the routes that read the cluster status and the shard map, and locate a key. */

import { isFirstWorker, nodeOfWorker } from '../../../../raft/transport/worker-id.ts';
import {
  CONTROLLER_GROUP,
  EPOCHS_KEPT,
  formatSlots,
  type ShardMap,
  shardName,
  slotOfKey,
} from '../../../../shardctrl/index.ts';
import type { AdminService, ClusterView, clusterRoutes, Handlers, MapView, RoutingView } from '../../../api/index.ts';
import { MAX_KEY_BYTES } from '../../../api/limits/cluster-limits.ts';
import { memoize } from '../../../api/memoize.ts';
import { fail, ok, type Result } from '../../../api/result.ts';
import { encodedKey } from '../../../api/text/key-json.ts';
import { controllerMachineOf } from '../../../cluster/map/controller-service.ts';
import { Deadline } from '../../../cluster/rpc/deadline.ts';
import { type AdminContext, controllerTimeout, noMap } from '../admin-context.ts';
import { ClusterReporter } from './cluster-reporter.ts';

export function clusterHandlers(
  context: AdminContext,
): Handlers<typeof clusterRoutes> & Pick<AdminService, 'assessment'> {
  const { maps, leaders } = context;
  const reporter = new ClusterReporter(context);
  return {
    assessment: () => maps.map && reporter.assess(maps.map),

    async cluster(_, timeoutMs) {
      return maps.map === null ? noMap(context) : ok(await reporter.report(maps.map, timeoutMs));
    },

    async map({ epoch, wait_epoch: waitEpoch }, timeoutMs, _principal, isCancelled) {
      if (epoch !== undefined) return mapAt(context, epoch, timeoutMs);
      if (waitEpoch !== undefined && maps.epoch < waitEpoch) {
        await waitForEpoch(context, waitEpoch, new Deadline(context.clock, timeoutMs, isCancelled));
        if (isCancelled?.()) return fail('unavailable', 'the request was cancelled');
      }
      return maps.map === null ? noMap(context) : ok(mapView(maps.map));
    },

    async routing(_, timeoutMs) {
      if (maps.map === null) return noMap(context);
      const tls = context.liveness.certificateExpiresMs !== undefined;
      return ok(routingView(await reporter.report(maps.map, timeoutMs), tls));
    },

    async time() {
      const { clusterClock } = context;
      if (!clusterClock.hasTime) return fail('unavailable', 'this node has not synchronized its clock');
      return ok({ time: clusterClock.dateOf(clusterClock.nowMs()) });
    },

    async limits() {
      return ok({ key_bytes: MAX_KEY_BYTES, value_bytes: context.valueBytes, level: maps.level });
    },

    async locate({ key }, timeoutMs) {
      const { map } = maps;
      if (map === null) return noMap(context);
      const slot = slotOfKey(key);
      const shard = maps.ownerOf(slot);
      const members = maps.membersOf(shard);
      // A worker without a replica knows the leader only from the requests that it has forwarded, if any.
      const reported = async () =>
        (await reporter.report(map, timeoutMs)).shards.find(({ id }) => id === shardName(shard))?.leader ?? null;
      return ok({
        ...encodedKey(key),
        slot,
        shard: shardName(shard),
        leader: leaders.localReplica(shard) ? leaders.leaderOf(shard) : await reported(),
        members,
        epoch: map.epoch,
      });
    },
  };
}

async function mapAt(context: AdminContext, epoch: number, timeoutMs: number): Promise<Result<MapView>> {
  const local = localMapAt(context, epoch);
  if (local !== null) return ok(mapView(local));
  const existed = epoch > 0 && epoch <= context.maps.epoch;
  const response = await context.controller.map(epoch, timeoutMs);
  if (response === null) return controllerTimeout(context, 'unavailable');
  if (response !== 'missing') return ok(mapView(response.map));
  if (existed) return fail('epoch_pruned', `epoch ${epoch} was pruned; the newest ${EPOCHS_KEPT} epochs are kept`);
  return fail('not_found', `there is no epoch ${epoch}; the newest is ${context.maps.epoch}`);
}

/** The map of an epoch never changes, so any local copy is authoritative. */
function localMapAt({ maps, host }: AdminContext, epoch: number): ShardMap | null {
  if (maps.map?.epoch === epoch) return maps.map;
  const replica = host.get(CONTROLLER_GROUP);
  if (replica === undefined || replica.failure !== null) return null;
  return controllerMachineOf(replica).mapAt(epoch);
}

/** Resolves when the cached map reaches `epoch`, or at the deadline. */
function waitForEpoch({ maps }: AdminContext, epoch: number, deadline: Deadline): Promise<void> {
  return new Promise((resolve) => {
    const timer = deadline.onExpiry(() => settle());
    const unsubscribe = maps.onChange(() => {
      if (maps.epoch >= epoch) settle();
    });
    const settle = (): void => {
      timer.cancel();
      unsubscribe();
      resolve();
    };
  });
}

/** Cached per poll, so that the requests that share a poll also share the JSON of their response. */
const routingView = memoize(
  (cluster: ClusterView, tls: boolean): RoutingView => ({
    cluster_id: cluster.cluster_id,
    epoch: cluster.epoch,
    tls,
    nodes: cluster.nodes.map(({ id, http }) => ({ id, http })),
    shards: cluster.shards.map(({ id, slots, leader, leader_worker: worker }) => ({
      id,
      slots,
      leader,
      ...(worker && { leader_worker: worker }),
    })),
  }),
);

/** Cached per map, because a new epoch may complete thousands of long polls at once. */
const mapView = memoize(
  (map: ShardMap): MapView => ({
    cluster_id: map.clusterId,
    epoch: map.epoch,
    shards: map.shards.map((shard) => ({
      id: shardName(shard.id),
      slots: formatSlots(shard.slots),
      members: shard.members.map((member) => nodeOfWorker(member.node)),
      weight: shard.weight,
      ...(shard.avoids.length === 0 ? {} : { avoids: shard.avoids }),
    })),
    nodes: map.nodes
      .filter(({ id }) => isFirstWorker(id))
      .map(({ id, http, peer, labels }) => ({ id, http, peer, labels })),
  }),
);
