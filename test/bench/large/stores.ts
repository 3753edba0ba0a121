/** Puts the operations on a three-node cluster of Quorate or etcd behind one interface. */
import { execFile } from 'node:child_process';
import { resolve } from 'node:path';
import { promisify } from 'node:util';
import { keyOfShard } from '../../e2e/support/keys.ts';
import { type Etcd, withEtcd } from '../comparison/etcd.ts';
import type { Subject } from '../reshard/changes.ts';
import { buildIn, fileBytes, whenRecovered, wipe, withCluster } from '../support/cluster.ts';
import { pidOf } from '../support/process-usage.ts';

/** The index of the node that is restarted and rebuilt. */
export const NODE = 2;

export interface Store {
  readonly protocol: 'quorate' | 'etcd';
  readonly endpoints: readonly string[];
  /** Absent for etcd, where more nodes do not spread the data. */
  readonly growable?: Subject;
  pids(): number[];
  /** Returns the index of the node that leads the group which `write` uses. */
  leader(): Promise<number>;
  /** Sends one write to a node, without retries. */
  write(node: number, signal: AbortSignal): Promise<Response>;
  /** Kills a node if it is running, starts it, and waits until it has recovered. */
  restart(node: number): Promise<void>;
  /** Counts all keys. With a `prefix` that they all have, Quorate cannot use its totals and has to scan. */
  countKeys(prefix?: string): Promise<number>;
  readonly node: {
    readonly dataDir: string;
    /** The size of the files that hold the keys, without the log. */
    dataBytes(): number;
    stop(): Promise<unknown>;
    /** Kills the node, deletes its data, and tells the cluster to expect it back empty. */
    wipe(): Promise<void>;
    /** Resolves when the node serves requests and is an up-to-date voter of all its groups. */
    start(): Promise<void>;
  };
}

/** Starts a cluster, and stops it after `work`. */
export type StoreLauncher = (work: (store: Store) => Promise<void>) => Promise<void>;

export const quorateStore =
  (checkout: string, shards: number): StoreLauncher =>
  (work) =>
    withCluster({ shards, ...buildIn(checkout) }, async (cluster, client) => {
      const key = await keyOfShard(cluster, 's1', 'probe/');
      const node = cluster.nodes[NODE]!;
      return work({
        protocol: 'quorate',
        endpoints: cluster.endpoints,
        growable: { cluster, client },
        pids: () => cluster.nodes.map(pidOf),
        leader: async () => cluster.nodes.indexOf(await cluster.leaderOf('s1')),
        write: (index, signal) =>
          fetch(`${cluster.nodes[index]!.http}/v1/kv/${key}`, { method: 'PUT', body: 'v', signal }),
        async restart(index) {
          await cluster.kill(cluster.nodes[index]!);
          cluster.startNode(cluster.nodes[index]!);
          await whenRecovered(cluster, client);
        },
        // How keys are counted depends on the client, so each build uses its own CLI.
        async countKeys(prefix) {
          const args = [resolve(checkout, 'dist/kv/cli/main.js'), 'list', ...(prefix ? [prefix] : []), '--count'];
          return Number((await promisify(execFile)(process.execPath, args, { env: cluster.environment })).stdout);
        },
        node: {
          dataDir: node.dataDir,
          dataBytes: () => fileBytes(node.dataDir, '.ldb'),
          stop: () => cluster.kill(node, 'SIGTERM'),
          wipe: () => wipe(cluster, client, node),
          start() {
            cluster.startNode(node);
            return whenRecovered(cluster, client);
          },
        },
      });
    });

export const etcdStore =
  (etcd: Etcd): StoreLauncher =>
  (work) =>
    withEtcd(etcd, (cluster) =>
      work({
        protocol: 'etcd',
        endpoints: cluster.endpoints,
        pids: () => cluster.pids,
        leader: () => cluster.leader(),
        write: (member, signal) => cluster.write(member, signal),
        restart: (member) => cluster.stop(member).then(() => cluster.start(member, 'existing')),
        countKeys: () => cluster.countKeys(),
        node: {
          dataDir: cluster.dataDir(NODE),
          dataBytes: () => fileBytes(cluster.dataDir(NODE), '/db'),
          stop: () => cluster.stop(NODE, 'SIGTERM'),
          wipe: () => cluster.wipe(NODE),
          start: () => cluster.start(NODE, 'existing'),
        },
      }),
    );
