/** Starts a cluster whose `pids` are the processes that serve: its nodes, or their workers. */
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import type { LocalClusterOptions } from '../../e2e/support/local-cluster.ts';
import { goGenerator, type Job, type Launcher } from '../comparison/systems.ts';
import { runClientLoad } from '../support/client-load.ts';
import { withCluster } from '../support/cluster.ts';
import { pidOf } from '../support/process-usage.ts';
import { randomKey, randomValue } from '../support/workload.ts';

export const clusterLauncher =
  (name: string, options: LocalClusterOptions): Launcher =>
  (keys, work) =>
    withCluster(options, async (cluster) => {
      const { endpoints, nodes } = cluster;
      const generate = await goGenerator('quorate', endpoints, keys);
      const put = (client: QuorateClient) => client.put(randomKey(keys), randomValue());
      const run = (job: Job) =>
        job.library
          ? runClientLoad(endpoints, put, job.durationMs, { callers: job.clients!, warmupMs: job.warmupMs ?? 0 })
          : generate(job);
      const pids = nodes.flatMap((node) =>
        options.workers! > 1 ? [...cluster.workerPids(node).values()] : pidOf(node),
      );
      return work({ name, pids, run });
    });
