/** The metrics of the process, its event loop and its build. `process_*` names are those of all Prometheus clients. */
import { getHeapStatistics } from 'node:v8';
import { type Clock, DurationHistogram, every } from '../../../raft/index.ts';
import type { Budget } from '../../config/resources/budget.ts';
import { countOpenFiles, cpuMs } from '../../config/resources/process-limits.ts';
import type { Usage } from '../../config/resources/usage.ts';
import { readVersion } from '../../config/resources/version.ts';
import { counter, gauge, histogram, type Metric, type Series } from './metric.ts';

const PROBE_INTERVAL_MS = 100;

/** Probes the event loop for as long as `clock` runs timers. */
export function processMetrics(clock: Clock, budget: Budget, usage: Usage, isLevelDbPatched: boolean): Metric[] {
  const delays = new DurationHistogram();
  every(clock, PROBE_INTERVAL_MS, (lateMs) => delays.record(lateMs));
  const build: Series = [{ version: readVersion(), nodejs_version: process.versions.node }, 1];
  const ofBudget = (field: 'used' | 'limit') =>
    usage.read().map((row): Series => [{ resource: row.resource }, row[field]]);
  const busySeconds = () => performance.eventLoopUtilization().active / 1_000;
  return [
    gauge('quorate_build_info', 'Always 1', () => [build]),
    gauge('quorate_leveldb_patched', '1 if LevelDB verifies block checksums', () => Number(isLevelDbPatched)),
    gauge('quorate_budget_used', 'Replicas and client connections of this node', () => ofBudget('used')),
    gauge('quorate_budget_limit', 'Limits on replicas and client connections', () => ofBudget('limit')),
    counter('quorate_event_loop_busy_seconds_total', 'Time that the event loop was not idle', busySeconds),
    histogram('quorate_event_loop_delay_seconds', 'Lateness of a timer that runs every 100 ms', () => delays),
    gauge('nodejs_heap_size_used_bytes', 'Used JavaScript heap', () => getHeapStatistics().used_heap_size),
    gauge('nodejs_heap_size_limit_bytes', 'Limit of the JavaScript heap', () => getHeapStatistics().heap_size_limit),
    counter('process_cpu_seconds_total', 'User and system CPU time', () => cpuMs() / 1_000),
    gauge('process_resident_memory_bytes', 'Resident memory', () => process.memoryUsage.rss()),
    gauge('process_open_fds', 'Open file descriptors', countOpenFiles),
    gauge('process_max_fds', 'Limit on file descriptors', () => budget.resources.openFiles),
    gauge('process_start_time_seconds', 'Unix time at which the process started', () => performance.timeOrigin / 1_000),
  ];
}
