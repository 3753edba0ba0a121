/** Decides how many workers a node has, from its settings, its host and its data directory. */
import { availableParallelism } from 'node:os';
import type { NodeConfig } from '../../config/config.ts';
import { containerBytes, readResources } from '../../config/resources/process-limits.ts';
import { autoWorkers, checkWorkers } from '../../config/workers.ts';
import { highestStoredWorker } from '../../node/workers/directories.ts';
import { CliError } from '../common/errors.ts';

export interface WorkerCounts {
  /** What the setting `workers` stands for. */
  readonly wanted: number;
  /** More than `wanted` after a cut, until the extra workers have been drained. */
  readonly highest: number;
}

/** @throws CliError if the workers do not fit into the node's memory or ports */
export function workerCounts(config: NodeConfig): WorkerCounts {
  const stored = highestStoredWorker(config.dataDir);
  const ofHost = (): number => autoWorkers(availableParallelism(), readResources(1, config.memoryBytes).memoryBytes);
  const wanted = config.workers === 'auto' ? Math.max(stored, ofHost()) : config.workers;
  const memoryBytes = Math.min(config.memoryBytes ?? Number.POSITIVE_INFINITY, containerBytes());
  const conflict = checkWorkers({ ...config, memoryBytes }, wanted);
  if (conflict !== null) throw new CliError(conflict);
  return { wanted, highest: Math.max(wanted, stored) };
}
