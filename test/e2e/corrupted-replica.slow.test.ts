/** Corrupts one byte in a running follower's table file, then detects and repairs it with the CLI. */
import { closeSync, openSync, readdirSync, readFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { QuorateClient, VerifyView } from '../../src/kv/client/index.ts';
import { levelBuild } from '../../src/kv/storage/engine/index.ts';
import { runCli } from '../kv/cli/run-cli.ts';
import { keysNamed } from './support/keys.ts';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { noise } from './support/noise.ts';

const KEYS = keysNamed('rot/', 60);
/** The values are incompressible, so they appear verbatim in table files. */
const VALUE_BYTES = 20_000;

let cluster: LocalCluster;
let client: QuorateClient;
beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 1 });
  client = cluster.connect({ timeoutMs: 30_000 });
});
afterAll(() => cluster.close());

const valueFor = (i: number): Buffer => noise(i, VALUE_BYTES);

interface Place {
  readonly key: string;
  readonly file: string;
  readonly at: number;
}

/** Finds a value that is in exactly one of the node's table files, or returns null. */
function placeOnDisk(node: LocalNode): Place | null {
  const state = join(node.dataDir, 'state');
  const engine = readdirSync(state).find((name) => name.startsWith('g1-'))!;
  const tables = readdirSync(join(state, engine)).filter((name) => name.endsWith('.ldb'));
  const contents = tables.map((name) => ({
    file: join(state, engine, name),
    bytes: readFileSync(join(state, engine, name)),
  }));
  for (const [i, key] of KEYS.entries()) {
    const found = contents.flatMap(({ file, bytes }) => {
      const at = bytes.indexOf(valueFor(i));
      return at === -1 ? [] : [{ key, file, at }];
    });
    if (found.length === 1) return found[0]!;
  }
  return null;
}

function flipByte({ file, at }: Place): void {
  const where = at + VALUE_BYTES / 2;
  const byte = readFileSync(file)[where]!;
  const opened = openSync(file, 'r+');
  writeSync(opened, Buffer.of(byte ^ 0xff), 0, 1, where);
  closeSync(opened);
}

const quorate = (...args: readonly string[]) => runCli([...args, '--endpoints', cluster.endpoints.join()]);

describe('a corrupted value on a follower', () => {
  it('is reported by quorate verify and repaired by the suggested command', async () => {
    for (const [i, key] of KEYS.entries()) await client.put(key, valueFor(i));
    const leader = await cluster.leaderOf('s1');
    const victim = cluster.nodes.find((node) => node !== leader)!;
    // A restart flushes the memtable and empties the caches.
    await cluster.kill(victim, 'SIGTERM');
    await cluster.whenReady(victim);
    await cluster.whenHealthy();
    const sound = await quorate('verify', '--watch');
    expect([sound.exit, sound.err.split('\n')[0]]).toEqual([0, expect.stringContaining('started; it continues')]);

    await cluster.kill(victim, 'SIGTERM');
    await cluster.whenReady(victim);
    await cluster.whenHealthy();
    const place = await until('a value in a table', 15_000, async () => placeOnDisk(victim));
    flipByte(place);
    const found = await quorate('verify', '--watch', '-o', 'json');
    expect(found.exit).toBe(1);
    const view = JSON.parse(found.out) as VerifyView;
    expect(view.result).toBe('differences');
    // The patched LevelDB rejects the whole block, before the row's own checksum is examined.
    const difference = {
      published: { kind: 'rotten', key: place.key, detail: 'checksum of the value does not match' },
      patched: { kind: 'unreadable', detail: expect.stringContaining('block checksum mismatch') },
    }[levelBuild().name];
    expect(view.shards[0]!.differences).toMatchObject([{ ...difference, nodes: [victim.id] }]);
    expect(found.err).toContain("run 'quorate verify --repair'");

    const again = await quorate('verify', '--repair');
    expect(again.err).toContain(`rebuilding s1 on ${victim.id}`);
    expect([again.exit, again.out]).toEqual([0, expect.stringContaining(victim.id)]);
  });
});
