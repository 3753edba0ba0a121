/** Corrupts table files that no client reads. Scheduled verification must find and rebuild them. */
import { closeSync, openSync, readdirSync, readFileSync, statSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { FOOTER_BYTES, readFooter } from '../../src/kv/storage/engine/recovery/table-format.ts';
import { runCli } from '../kv/cli/run-cli.ts';
import { keysNamed } from './support/keys.ts';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { noise } from './support/noise.ts';

const footerOf = (table: Buffer) => readFooter(table.subarray(-FOOTER_BYTES), table.length);

/** For each shard, the byte to change: in a record's key, in the filter block and in the index of the filter. */
const PLACES: readonly ((table: Buffer) => number)[] = [
  (table) => table.indexOf('cold/') + 2,
  (table) => footerOf(table).metaIndex.offset - 20,
  (table) => footerOf(table).metaIndex.offset + 5,
];

function corruptLargestTable(node: LocalNode, shard: number, place: (table: Buffer) => number): void {
  const state = join(node.dataDir, 'state');
  const engine = join(state, readdirSync(state).find((name) => name.startsWith(`g${shard}-`))!);
  const tables = readdirSync(engine).flatMap((name) => (name.endsWith('.ldb') ? join(engine, name) : []));
  const path = tables.sort((a, b) => statSync(b).size - statSync(a).size)[0]!;
  const table = readFileSync(path);
  const file = openSync(path, 'r+');
  writeSync(file, Buffer.of(table[place(table)]! ^ 1), 0, 1, place(table));
  closeSync(file);
}

it('rebuilds replicas with corrupt cold tables, and shows the result on every node', async () => {
  const cluster = await LocalCluster.start({ nodes: 3, shards: PLACES.length });
  onTestFinished(() => cluster.close());
  const client = cluster.connect({ timeoutMs: 30_000 });
  const quorate = (node: LocalNode, ...args: string[]) =>
    runCli([...args, '--endpoints', cluster.endpoints[cluster.nodes.indexOf(node)]!]);
  const [first, , victim] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
  expect((await quorate(first, 'settings')).out).toMatch(/verify-every +24h/);
  expect((await quorate(first, 'status')).out).toContain('no verification yet (every 24h)');
  await Promise.all(keysNamed('cold/', 150).map((key, i) => client.put(key, noise(i, 2_000))));
  expect((await quorate(first, 'compact')).exit).toBe(0);
  for (const [i, place] of PLACES.entries()) corruptLargestTable(victim, i + 1, place);

  expect((await quorate(first, 'settings', 'verify-every=10s')).exit).toBe(0);
  const reported = new Set<string>();
  await until('all shards to be clean', 120_000, async () => {
    const { verification, health } = await client.admin.cluster();
    for (const [, shard] of health.matchAll(/differences in (s\d) \(corrupt data on n3/g)) reported.add(shard!);
    return verification!.result === 'clean' || null;
  });
  expect([...reported].sort()).toEqual(['s1', 's2', 's3']);
  for (const [i, node] of cluster.nodes.entries()) {
    expect((await quorate(node, 'status')).out).toMatch(
      /last verification \d+s ago: 3 shards clean \(every 10s\)\nlast rebuild by verification .* on n3/,
    );
    const metrics = await (await fetch(`${cluster.endpoints[i]}/metrics`)).text();
    expect(metrics).toMatch(/^quorate_verification_shards{.*result="clean".*} 3$/m);
  }
  expect((await quorate(first, 'verify', '--watch')).exit).toBe(0);
});
