/** The subcommands of `npm run bench`. */

interface Subcommand {
  /** Relative to this folder. The module reads its own options, and runs when it is imported. */
  readonly module: string;
  readonly about: string;
  /** The options that `--tiny` stands for. `.ci/run --full` runs every subcommand with them. */
  readonly tiny: string;
}

export const DEFAULT_SUBCOMMAND = 'compare';

export const SUBCOMMANDS: Readonly<Record<string, Subcommand>> = {
  compare: { module: 'comparison/main', about: 'Quorate beside etcd and Valkey', tiny: '--keys 10000 --seconds 1' },
  'scale-out': {
    module: 'scale-out/main',
    about: 'throughput by the number of nodes, under CPU quotas',
    tiny: '--nodes 3,4 --quota 0.4 --seconds 1 --rounds 1',
  },
  features: { module: 'features', about: 'batches, transactions, watches and the client', tiny: '--seconds 1' },
  rules: { module: 'rules', about: 'logs, quotas and comparisons of ranges', tiny: '--seconds 1 --rounds 1' },
  logs: {
    module: 'logs',
    about: 'followers, backlogs and consumers',
    tiny: '--entries 1000 --readers 10 --seconds 1 --rounds 1',
  },
  operations: {
    module: 'operations/main',
    about: 'batches, imports, counts, lists, deletions, verification and leases',
    tiny: '--keys 1000',
  },
  libraries: { module: 'libraries/main', about: 'the Go and Python libraries', tiny: '--seconds 1 --rounds 1' },
  pruning: {
    module: 'pruning',
    about: 'the cost of writes while old records are pruned',
    tiny: '--keys 1000 --rate 100 --seconds 4 --periods 2',
  },
  flood: { module: 'flood', about: 'overload by clients that never back off', tiny: '--clients 20 --seconds 1' },
  reads: { module: 'snapshot-reads', about: 'atomic list pages and read-only transactions', tiny: '--seconds 1' },
  snapshots: {
    module: 'snapshots',
    about: 'lists in a snapshot, and folders',
    tiny: '--keys 1000 --rounds 1 --seconds 1',
  },
  redis: { module: 'redis', about: 'large collections and scripts', tiny: '--seconds 1 --rounds 1' },
  overhead: { module: 'overhead', about: 'TLS and tokens, or another build', tiny: '--seconds 1' },
  backup: { module: 'backup', about: 'backup and restore', tiny: '--keys 1000 --points 10' },
  follow: { module: 'follow', about: 'a continuous backup', tiny: '--keys 1000 --seconds 1 --rounds 1' },
  mirror: {
    module: 'mirror',
    about: 'a mirror to a second cluster',
    tiny: '--keys 1000 --seconds 1 --rounds 1 --rate 20',
  },
  reshard: {
    module: 'reshard/main',
    about: 'changes of shards and nodes under load',
    tiny: '--keys 1000 --seconds 2 --rate 20 --shards 2',
  },
  large: { module: 'large/main', about: 'millions of keys', tiny: '--keys 1000 --seconds 1' },
  scale: { module: 'scale/main', about: 'far more data than memory', tiny: '--keys 1000 --seconds 1 --rate 20' },
  nodes: {
    module: 'nodes/main',
    about: '24 nodes, and the loss of a zone',
    tiny: '--nodes 7 --shards 3 --seconds 1 --rate 10',
  },
  'nodes-sim': {
    module: 'nodes/sim-main',
    about: 'the traffic of 100 simulated nodes',
    tiny: '--nodes 7 --shards 3 --seconds 1 --rate 10',
  },
  snapshot: { module: 'snapshot', about: 'adding a replica to a large shard', tiny: '--mib 4 --seconds 1' },
  restart: { module: 'restart', about: 'recovery after kill -9', tiny: '--nodes 3 --runs 1' },
  idle: { module: 'idle', about: 'CPU and memory of idle shards', tiny: '--shards 3 --seconds 1' },
  soak: { module: 'soak/main', about: 'leaks under mixed clients', tiny: '--seconds 8' },
  leveldb: { module: 'leveldb', about: 'the two builds of LevelDB', tiny: '--keys 1000 --seconds 1 --rounds 1' },
};
