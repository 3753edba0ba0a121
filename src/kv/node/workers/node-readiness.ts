/** Combines the readiness of a node's workers into the checks of `/readyz`. */
import { isServingCheck, type ReadinessView } from '../../api/admin/cluster.ts';
import type { Gathered, WorkerReadiness } from './protocol.ts';

type Checks = ReadinessView['checks'];

const NO_RESPONSE: Checks = [{ name: 'process', ok: false, detail: 'not running, or not responding' }];

export const isServing = (checks: Checks): boolean => checks.filter(isServingCheck).every(({ ok }) => ok);

/** A node is ready if all of its workers are. Those that were drained do not count while others remain. */
export function checksOfNode(workers: Gathered<WorkerReadiness>): Checks {
  const remaining = workers.filter(([, readiness]) => readiness?.hasLeft !== true);
  return (remaining.length > 0 ? remaining : workers).flatMap(([worker, readiness]) =>
    (readiness?.checks ?? NO_RESPONSE).map((check) => ({ ...check, worker })),
  );
}

/** A node serves if one of its workers does, because only those get new connections. */
export const checksOfServingWorker = (workers: Gathered<WorkerReadiness>): Checks | undefined =>
  workers.find(([, readiness]) => readiness !== null && isServing(readiness.checks))?.[1]?.checks;
