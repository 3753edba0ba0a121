/** The flags of a run of `quorate chaos`. */
import type { InferredOptionTypes } from 'yargs';
import { booleanOption, type GlobalOptions, localOptions, valueOption } from '../args/options.ts';

export const RUN_OPTIONS = localOptions({
  time: valueOption('How long to inject faults (default: until each has run, up to 10m; 1m with --endpoints)'),
  nemesis: valueOption('Comma-separated faults, such as kill or kill:all (default: all; none with --endpoints)'),
  workload: valueOption('Comma-separated workloads (default: all)'),
  list: booleanOption('List the faults and workloads'),
  seed: valueOption('Seed for the choice of faults, targets and operations (default: random)'),
  out: valueOption('Report directory (default: a new one in ./chaos-report)'),
  limit: valueOption('Time allowed for every shard to recover after a fault (default: 30s)'),
  keys: valueOption('Keys to load first, so that moves have data to copy (default: 5000)'),
  nodes: valueOption('Nodes of the local cluster (default: 3)'),
  workers: valueOption('Workers of each of its nodes (default: 1)'),
  shards: valueOption('Its initial shards (default: 3)'),
  replicas: valueOption('Its replicas per shard (default: 3)'),
  network: {
    ...valueOption('Its links between nodes (default: auto)'),
    choices: ['auto', 'proxy', 'namespaces'] as const,
  },
  fault: valueOption('With --endpoints: a shell command that causes a fault on the node $CHAOS_NODE'),
  heal: valueOption('The shell command that ends that fault'),
  yes: booleanOption('With --endpoints: do not ask before resharding or transferring leaders'),
});

export type ChaosArgs = GlobalOptions & InferredOptionTypes<typeof RUN_OPTIONS>;
