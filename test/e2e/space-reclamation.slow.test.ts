/** Checks that migrated, overwritten, expired and deleted data stops using disk space. */
import { type Dirent, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { QuorateClient } from '../../src/kv/client/index.ts';
import { forEachKey, keysNamed } from './support/keys.ts';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { noise } from './support/noise.ts';
import { startReshard, waitForPlan } from './support/resharding.ts';
import { outputOf } from './support/test-cluster.ts';

const KEYS = keysNamed('moved/', 400);
const VALUE_BYTES = 20_000;
const WRITTEN = KEYS.length * VALUE_BYTES;
const RESERVE_BYTES = (4 + 2) * 1_048_576;

let cluster: LocalCluster;
let client: QuorateClient;
beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 1 });
  client = cluster.connect({ timeoutMs: 30_000 });
});
afterAll(() => cluster.close());

function bytesBelow(directory: string): number {
  const sizeOf = (entry: Dirent): number => {
    const path = join(directory, entry.name);
    if (entry.isDirectory()) return bytesBelow(path);
    // A compaction may delete the file during the scan.
    return statSync(path, { throwIfNoEntry: false })?.size ?? 0;
  };
  return readdirSync(directory, { withFileTypes: true }).reduce((sum, entry) => sum + sizeOf(entry), 0);
}

/** Returns the size of a group's LevelDB directories on one node. */
function stateBytes(node: LocalNode, group: number): number {
  const state = join(node.dataDir, 'state');
  const engines = readdirSync(state).filter((name) => name.startsWith(`g${group}-`));
  return engines.reduce((sum, name) => sum + bytesBelow(join(state, name)), 0);
}

const quorate = (...args: string[]) => outputOf(cluster, args);

const valueFor = (i: number): Buffer => noise(i, VALUE_BYTES);

const inParallel = (work: (i: number) => Promise<unknown>) => forEachKey(KEYS, 8, (_, i) => work(i));

describe('space reclamation', () => {
  it('has freed both sides of a split when `reshard cleanup --watch` returns', async () => {
    await inParallel((i) => client.put(KEYS[i]!, valueFor(i)));
    const holds = (node: LocalNode): number => stateBytes(node, 1);
    await until('all replicas to have it on disk', 15_000, async () =>
      cluster.nodes.every((node) => holds(node) > 0.9 * WRITTEN),
    );
    const plan = await waitForPlan(cluster, (await startReshard(cluster, 2)).id);
    expect(plan.state).toBe('done');
    const moved = plan.moves.reduce((sum, { bytes }) => sum + (bytes ?? 0), 0);
    expect(moved).toBeGreaterThan(0.4 * WRITTEN);
    expect(await quorate('reshard', 'cleanup', '--watch')).toBe('space reclaimed\n');
    // Each shard's data, plus an allowance for fixed overhead.
    for (const node of cluster.nodes) {
      expect(stateBytes(node, 1)).toBeLessThan(WRITTEN - moved + 0.1 * WRITTEN);
      expect(stateBytes(node, 2)).toBeLessThan(moved + 0.1 * WRITTEN);
    }
    await inParallel(async (i) => {
      const found = await client.get(KEYS[i]!);
      expect(found?.value.equals(valueFor(i))).toBe(true);
    });
  });

  /** Leaves out the smallest reserve and the headroom of the log, which a node keeps however little it stores. */
  const largestNodeBytes = (): number =>
    Math.max(...cluster.nodes.map(({ dataDir }) => bytesBelow(dataDir))) - RESERVE_BYTES;

  it('frees overwritten and expired values without a request', async () => {
    await inParallel((i) => client.put(KEYS[i]!, 'small'));
    await inParallel((i) => client.put(`expiring/${i}`, valueFor(i), { ttl: '1s' }));
    expect(largestNodeBytes()).toBeGreaterThan(2 * WRITTEN);
    await until('small data directories', 90_000, async () => largestNodeBytes() < WRITTEN / 2, 250);
    expect((await client.get(KEYS[0]!))?.value.toString()).toBe('small');
  });

  it('has freed deleted values when `quorate compact` returns', async () => {
    await inParallel((i) => client.put(KEYS[i]!, valueFor(i)));
    await inParallel((i) => client.delete(KEYS[i]!));
    expect((await quorate('compact')).match(/^n\d +done /gm)).toHaveLength(3);
    expect(largestNodeBytes()).toBeLessThan(WRITTEN / 8);
  });
});
