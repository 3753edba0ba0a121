/** A simulated cluster with a client that restores backups into it. */

import type { PageRecord } from '../../../src/kv/api/format/page-codec.ts';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import { BackupReader, type Restorable } from '../../../src/kv/tools/backup/archive/backup-reader.ts';
import type { Manifest } from '../../../src/kv/tools/backup/archive/manifest.ts';
import { abortRestore, type RestoreOptions, restoreCluster } from '../../../src/kv/tools/backup/restore-cluster.ts';
import { type PrefixOptions, restorePrefix } from '../../../src/kv/tools/backup/restore-prefix.ts';
import { ALL_SLOTS } from '../../../src/shardctrl/index.ts';
import { MemoryTarget } from '../../kv/tools/backup/memory-target.ts';
import { writeBackup } from '../../kv/tools/backup/sample-backup.ts';
import { SimCluster } from '../../support/sim-cluster.ts';

export const INTERRUPTED = new Error('interrupted');

export async function backupOf(
  records: readonly PageRecord[],
  shard = {},
  access: Manifest['access'] = null,
): Promise<BackupReader> {
  const target = new MemoryTarget();
  await writeBackup(target, records, null, shard, access);
  return BackupReader.open(target, null);
}

export class Destination {
  readonly cluster: SimCluster;
  readonly client: QuorateClient;

  private constructor(cluster: SimCluster) {
    this.cluster = cluster;
    const endpoints = [...cluster.machines.keys()].map((id) => `http://${id}:80`);
    this.client = cluster.http.client({
      endpoints,
      timeoutMs: 10_000,
      direct: false,
      random: cluster.random.fork('cli'),
    });
  }

  static async start(shape: Partial<Parameters<typeof SimCluster.healthy>[0]> = {}): Promise<Destination> {
    return new Destination(await SimCluster.healthy({ nodes: 3, shards: 2, ...shape }));
  }

  sleep(delayMs: number): Promise<void> {
    return new Promise((resolve) => this.cluster.scheduler.after(delayMs, resolve));
  }

  /** With these, a restore throws `INTERRUPTED` after reading the share `stopAt` of its backup. */
  options(stopAt = Number.POSITIVE_INFINITY): RestoreOptions {
    return {
      client: this.client,
      pageBytes: 500,
      poll: async ({ initial, fetch, isDone }) => {
        let restore = initial;
        while (!isDone(restore)) restore = await this.sleep(50).then(fetch);
        return restore;
      },
      onProgress(share) {
        if (share >= stopAt) throw INTERRUPTED;
      },
    };
  }

  restore(backup: Restorable, stopAt?: number) {
    return this.cluster.settle(restoreCluster(backup, this.options(stopAt)));
  }

  restorePrefix(backup: Restorable, prefix: string, options: Partial<PrefixOptions> = {}) {
    const { cluster, client } = this;
    const selection = { kind: 'prefix', bytes: Buffer.from(prefix) } as const;
    const monotonicMs = () => cluster.scheduler.nowMs;
    return cluster.settle(restorePrefix(backup, { client, selection, monotonicMs, ...options }));
  }

  abort() {
    return this.cluster.settle(abortRestore(this.options()));
  }

  /** Counts the keys that the leaders hold, whether they are served or not. */
  storedKeys(): number {
    const { shards } = this.cluster.controller().map()!;
    return shards.reduce((sum, { id }) => sum + this.cluster.shard(id).slotTotals(ALL_SLOTS).keys, 0);
  }
}
