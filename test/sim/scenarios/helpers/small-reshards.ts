/** Cheap reshards, in which each new shard takes 1% of the largest shard's slots. */
import type { ReshardRequest } from '../../../../src/kv/api/index.ts';
import {
  type ControllerStateMachine,
  countSlots,
  MIN_WEIGHT,
  type ShardMap,
  shardName,
} from '../../../../src/shardctrl/index.ts';
import { submitAdmin, TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import { newestMap } from '../../cluster/newest-map.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { newestLeaderOf } from '../../invariants/invariant.ts';
import type { ScenarioContext } from '../scenario.ts';

export const controllerOf = ({ cluster }: ScenarioContext): ControllerStateMachine | undefined =>
  newestLeaderOf(cluster.replicas(), 0)?.replica.machine as ControllerStateMachine | undefined;

const namesBySize = ({ shards }: ShardMap): string[] =>
  [...shards].sort((a, b) => countSlots(b.slots) - countSlots(a.slots)).map(({ id }) => shardName(id));

export const largestShard = (map: ShardMap): string => namesBySize(map)[0]!;

export const allButLargest = (map: ShardMap): string[] => namesBySize(map).slice(1);

/** Adds `count` small shards. Returns false if that is rejected or the run fails. */
export async function splitOff(
  context: ScenarioContext,
  map: ShardMap,
  count: number,
  maxPauseMs: number,
  method: ReshardRequest['method'] = 'auto',
): Promise<boolean> {
  const retired = controllerOf(context)?.retired();
  if (retired === undefined) return false;
  const next = Math.max(...retired, ...map.shards.map(({ id }) => id)) + 1;
  const weights = Object.fromEntries(Array.from({ length: count }, (_, i) => [shardName(next + i), MIN_WEIGHT]));
  const shards = map.shards.length + count;
  return reshard(context, {
    shards,
    method,
    weights,
    exclude_shards: allButLargest(map),
    max_pause_ms: maxPauseMs,
    dry_run: false,
  });
}

/** Runs a reshard to completion. Returns false if it is rejected or the run fails. */
export async function reshard(context: ScenarioContext, request: ReshardRequest): Promise<boolean> {
  const { cluster, fail, until } = context;
  if (!(await submitAdmin(context, (admin) => [admin.reshard(request, TIMEOUT_MS)]))) return false;
  const isDone = (): boolean =>
    newestMap(cluster.nodes)!.shards.length === request.shards && cluster.isControllerIdle() && cluster.isSettled();
  if (await until(isDone, RECOVERY_TIMEOUT_MS)) return true;
  fail(`reshard to ${request.shards} by ${request.by ?? 'slots'} did not complete: ${cluster.describe()}`);
  return false;
}
