/** Stops a node at startup, with the limit to raise, if its replicas cannot fit. */
import type { NodeConfig } from '../config.ts';
import { replicasOf } from '../config-schema.ts';
import { initialShardsOf } from '../workers.ts';
import { type Budget, ENGINE_FILES } from './budget.ts';
import { countOpenFiles } from './process-limits.ts';

/** Used briefly while an engine recovers. */
const RECOVERY_FILES = 16;

/** @throws unless a node without a cluster can host its share of a new one, or at least one shard of an existing one */
export function checkNewNodeFits({ id, bootstrap }: NodeConfig, budget: Budget): void {
  const { workers = 1 } = budget.resources;
  const shards =
    bootstrap === null
      ? 1
      : (initialShardsOf(bootstrap, workers) * replicasOf(bootstrap)) / (Object.keys(bootstrap.nodes).length * workers);
  const withController = Math.ceil(shards) + 1;
  const shortage = budget.shortage(withController);
  if (shortage === null) return;
  const alternative = bootstrap === null ? '' : ', or lower bootstrap.shards';
  throw new Error(`${id} would host ${withController} replicas, but ${shortage}${alternative}`);
}

/** @throws an error that satisfies `isOutOfDescriptors` unless all replicas on disk can be opened */
export function checkReplicasCanOpen(id: string, replicas: number, budget: Budget): void {
  if (replicas > budget.openReplicas) {
    throw new Error(`too many open files: ${id} hosts ${replicas} replicas, but ${budget.shortage(replicas)}`);
  }
  // Recovery must not run out of descriptors: LevelDB silently skips a log file that it cannot open.
  const { openFiles } = budget.resources;
  const needed = countOpenFiles() + replicas * ENGINE_FILES + RECOVERY_FILES;
  if (needed > openFiles) {
    throw new Error(`too many open files: the process needs ${needed}; raise its limit (ulimit -n) from ${openFiles}`);
  }
}
