/** What the commands do with the data directories and backups of version 0.2.0. */
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { runCli } from '../kv/cli/run-cli.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { clusterForTest, outputOf } from './support/test-cluster.ts';

const FIXTURES = join(import.meta.dirname, '../fixtures/backup-0.2.0');

it.each([
  ['node', ['--id=n1', '--join=127.0.0.1:1', '--data-dir'], 'node.json', { format: 2, id: 'n1', cluster_id: 'c' }],
  ['dev', ['--data'], 'quorate-dev.json', { format: 1, nodes: 3, shards: 2, replicas: 3, port: 7001 }],
])('quorate %s refuses its directory without touching it', async (command, flags, file, contents) => {
  const directory = temporaryDirectory();
  writeFileSync(join(directory, file), JSON.stringify(contents));
  // The modification time also reveals a file that was created and deleted again.
  const snapshot = () => [statSync(directory).mtimeMs, readdirSync(directory), readFileSync(join(directory, file))];
  const before = snapshot();
  const { exit, out, err } = await runCli([command, ...flags, directory]);
  expect([exit, out + err]).toEqual([1, expect.stringMatching(/older version.*backup create.*quorate restore/)]);
  expect(snapshot()).toEqual(before);
});

it('verifies and restores its backups', async () => {
  const cluster = await clusterForTest({ nodes: 2, shards: 2 });
  const quorate = (...args: string[]) => outputOf(cluster, args);
  const encrypted = [join(FIXTURES, 'encrypted'), '--key-file', join(FIXTURES, 'key')];
  expect(await quorate('backup', 'verify', ...encrypted)).toContain('11 keys');
  expect(await quorate('restore', join(FIXTURES, 'plain'))).toContain('restored 11 keys');
  await quorate('del', 'txn/c');
  expect(await quorate('restore', ...encrypted, '--prefix', 'txn/')).toMatch(/restored 1 key .*2 keys did not differ/);
  expect([await quorate('get', 'app/long-ttl'), await quorate('get', 'txn/c')].map((out) => out.trim())).toEqual([
    'a century',
    '3',
  ]);
});
