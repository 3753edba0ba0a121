/** Runs a local Valkey with two replicas, each of which syncs every write. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import { until } from '../../../src/kv/chaos/support/until.ts';
import { startValkey, type Valkey } from '../../support/valkey.ts';

const REPLICAS = 2;
/** With the primary, this many make a majority. */
export const AWAITED_REPLICAS = 1;

/** Runs `work` on the primary's URL, with the data on the same file system as Quorate's. */
export async function withValkey<T>(work: (url: string, pids: number[]) => Promise<T>): Promise<T> {
  const root = mkdtempSync(join(tmpdir(), 'quorate-valkey-'));
  const servers: Valkey[] = [];
  try {
    for (let i = 0; i <= REPLICAS; i++) {
      const role = i === 0 ? ['--repl-diskless-sync-delay', '0'] : ['--replicaof', '127.0.0.1', `${servers[0]!.port}`];
      const durable = ['--dir', mkdtempSync(join(root, 'node-')), '--appendonly', 'yes', '--appendfsync', 'always'];
      servers.push(await startValkey([...durable, ...role]));
    }
    const primary = await RespClient.connect(servers[0]!.url);
    const online = async () => String(await primary.call('INFO', 'replication')).match(/state=online/g)?.length;
    await until("Valkey's replicas", 30_000, async () => (await online()) === REPLICAS).finally(() => primary.close());
    return await work(
      servers[0]!.url,
      servers.map(({ pid }) => pid),
    );
  } finally {
    await Promise.all(servers.map((server) => server.close()));
    rmSync(root, { recursive: true, force: true });
  }
}
