/** The commands that copy a log, on real processes. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { afterAll, expect, onTestFinished, test } from 'vitest';
import { QuorateClient } from '../../src/kv/client/index.ts';
import { runCli } from '../kv/cli/run-cli.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { LocalCluster } from './support/local-cluster.ts';
import { PROGRAM } from './support/program.ts';

const primary = await LocalCluster.start({ nodes: 2 });
const standby = await LocalCluster.start({ nodes: 2 });
const source = new QuorateClient({ endpoints: primary.endpoints });
const destination = new QuorateClient({ endpoints: standby.endpoints });
afterAll(() => Promise.all([source, destination, primary, standby].map((each) => each.close())));

const quorate = ({ environment }: LocalCluster, args: string[], stdin = '') =>
  runCli(args, { env: environment, stdin });

const cursorsOf = async (client: QuorateClient, log: string) =>
  (await Array.fromAsync(client.log(log).read())).map(({ cursor }) => cursor);

test('continues a log after an export during which it grew, and after an import over a longer log', async () => {
  const name = 'logs/{orders}';
  async function appendMany(): Promise<void> {
    const txn = source.txn().append(name, 'v');
    for (let i = 1; i < 500; i++) txn.append(name, 'v'.repeat(500));
    await txn.commit();
  }
  for (let i = 0; i < 5; i++) await appendMany();
  // The export cannot finish its first page until its output is read. Without a snapshot, it then sees the new entries.
  const child = spawn(process.execPath, [PROGRAM, 'export', 'logs/', '--no-snapshot'], { env: primary.environment });
  onTestFinished(() => void child.kill());
  await once(child.stdout, 'readable');
  await appendMany();
  const lines = await text(child.stdout);
  expect(await quorate(standby, ['import'], lines)).toMatchObject({ out: 'imported 3001 keys\n', err: '' });
  expect(await cursorsOf(destination, name)).toEqual(await cursorsOf(source, name));
  expect(await destination.log(name).append('v')).toMatchObject({ position: '3001' });
  expect(await quorate(standby, ['import'], lines)).toMatchObject({ exit: 0, err: expect.stringContaining('1 log') });
  expect(await destination.log(name).append('v')).toMatchObject({ position: '3002' });
});

test('exits with 1 and names the entry if the cluster has another log of that name', async () => {
  await source.log('{other}').append('original');
  await destination.log('{other}').append('own');
  const backup = join(temporaryDirectory(), 'backup');
  expect(await quorate(primary, ['backup', 'create', backup])).toMatchObject({ exit: 0 });
  const reported = { exit: 1, out: expect.stringContaining('{other}/00000000000000000001') };
  const restore = ['restore', backup, '--prefix', '{other}', '--yes'];
  for (const args of [[...restore, '--dry-run'], restore]) expect(await quorate(standby, args)).toMatchObject(reported);
  const { out } = await quorate(primary, ['export', '{other}']);
  expect(await quorate(standby, ['import', '--skip-unsupported'], out)).toMatchObject(reported);
  expect(await quorate(standby, ['import'], out.replaceAll('{other}', '{renamed}'))).toMatchObject({ exit: 0 });
  expect(await cursorsOf(destination, '{renamed}')).toEqual(await cursorsOf(source, '{other}'));
});
