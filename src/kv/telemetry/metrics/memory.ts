/** The metrics of the memory setting, the cache and compression. */
import { filterBytesOf } from '../../cluster/replica/state-access.ts';
import type { MemoryPlan } from '../../config/resources/memory-plan.ts';
import { byLabel, counter, gauge, type Metric } from './metric.ts';
import type { MetricSources } from './sources.ts';

export const memoryMetrics = (
  node: MetricSources,
  memory: MemoryPlan,
  compression: () => Promise<number>,
): Metric[] => [
  gauge('quorate_memory_budget_bytes', 'Memory by which caches and buffers are sized', () =>
    memory.totalBytes(node.host.size),
  ),
  counter('quorate_cache_reads_total', 'Key reads by whether they were served from memory', () =>
    byLabel('result', node.cacheReads),
  ),
  counter('quorate_idempotency_checks_total', 'Idempotency keys by whether they had to be looked up', () =>
    byLabel('result', node.idempotencyChecks),
  ),
  gauge('quorate_idempotency_filter_bytes', 'Memory of the idempotency filters', () => filterBytesOf(node.host)),
  gauge('quorate_compression_ratio', 'Size of stored rows divided by their size on disk, from a sample', compression),
];
