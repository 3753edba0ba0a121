/** Destroys two of three nodes of a secure cluster, then runs the commands of the runbook as they are written. */
import { execFile } from 'node:child_process';
import { readFileSync, rmSync } from 'node:fs';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import type { QuorateClient } from '../../src/kv/client/index.ts';
import { type LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { PROGRAM } from './support/program.ts';
import { clusterForTest } from './support/test-cluster.ts';

const RUNBOOK = readFileSync(new URL('../../docs/runbooks/lost-majority.md', import.meta.url), 'utf8');
const COMMANDS = [...RUNBOOK.matchAll(/```sh(.*?)```/gs)].flatMap(([, block]) => block!.trim().split(/\n\s*/));
const HEALTHY = /until the status says `(.*?)`/.exec(RUNBOOK)![1]!;
const KEYS = Array.from({ length: 500 }, (_, i) => `key-${i}`);

async function shell(cluster: LocalCluster, command: string, code = ''): Promise<string> {
  const env = { ...cluster.environment, QUORATE_ENDPOINTS: cluster.node('n1').http, CODE: code };
  const script = `quorate() { "${process.execPath}" "${PROGRAM}" "$@"; }; ${command}`;
  return (await promisify(execFile)('sh', ['-c', script], { env })).stdout;
}

async function followRunbook(cluster: LocalCluster): Promise<void> {
  let code: string | undefined;
  for (const command of COMMANDS) {
    const node = /^quorate node --config (\w+)\.yaml$/.exec(command)?.[1];
    // The harness runs the same command, and stops the process afterwards.
    if (node !== undefined) cluster.startNode(cluster.node(node));
    else if (command === 'quorate status') {
      await until(HEALTHY, 90_000, async () => (await shell(cluster, command)).includes(HEALTHY));
    } else code = /Confirmation code: (\w+)/.exec(await shell(cluster, command, code))?.[1];
  }
}

it('ends with three healthy nodes and all that the survivor had applied', async () => {
  const cluster = await clusterForTest({ secure: true });
  const clientAt = (id: string) => cluster.connect({ endpoints: [cluster.node(id).http], direct: false });
  const valuesAt = (client: QuorateClient) =>
    Promise.all(KEYS.map(async (key) => String((await client.get(key))?.value)));
  const survivor = clientAt('n1');
  await Promise.all(KEYS.map((key) => survivor.put(key, key)));
  // A linearizable read waits until the local replica has applied the writes.
  expect(await valuesAt(survivor)).toEqual(KEYS);

  await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
  for (const id of ['n2', 'n3']) rmSync(cluster.node(id).dataDir, { recursive: true });
  cluster.startNode(cluster.node('n1'));
  await until('n1 to listen', 30_000, () => shell(cluster, COMMANDS[0]!));
  await expect(shell(cluster, 'quorate recover --lost n2,n3')).rejects.toMatchObject({
    code: 1,
    stdout: expect.stringMatching(/s1 +forced +n1 .* changes after/),
    stderr: expect.stringContaining('nothing changed'),
  });

  await followRunbook(cluster);

  // The replacements alone must now be a majority with all data.
  await cluster.kill(cluster.node('n1'));
  const replacement = clientAt('n2');
  expect(await valuesAt(replacement)).toEqual(KEYS);
  await replacement.put('after', 'recovery');
  await until('another controller leader', 15_000, async () => (await cluster.leaderOf('controller')).id !== 'n1');
});

it('keeps lost nodes stopped when they restart before the survivor', async () => {
  const cluster = await clusterForTest();
  const [survivor, ...lost] = cluster.nodes as [LocalNode, ...LocalNode[]];
  const expectFenced = async (node: LocalNode): Promise<void> => {
    const readiness = async () => (await fetch(`${node.http}/readyz?verbose`)).text();
    await until(`${node.id} to be fenced`, 15_000, async () => (await readiness()).includes('was replaced'));
    for (const init of [{}, { method: 'PUT', body: 'lost' }]) {
      expect((await fetch(`${node.http}/v1/kv/key`, init)).status).toBe(503);
    }
  };
  await shell(cluster, 'quorate put key old');
  await Promise.all(lost.map((node) => cluster.kill(node)));
  const code = /Confirmation code: (\w+)/.exec(await shell(cluster, COMMANDS[0]!))![1];
  await shell(cluster, `${COMMANDS[1]} && quorate put key new`, code);

  // Only n2 meets the survivor. n3 must learn from n2, and then remember it alone.
  cluster.startNode(lost[0]!);
  await expectFenced(lost[0]!);
  await Promise.all([survivor, lost[0]!].map((node) => cluster.kill(node)));
  for (const node of lost) cluster.startNode(node);
  for (const node of lost) await expectFenced(node);
  await Promise.all(lost.map((node) => cluster.kill(node)));
  cluster.startNode(lost[1]!);
  await expectFenced(lost[1]!);

  cluster.startNode(survivor);
  await until('the new value', 30_000, async () => (await shell(cluster, 'quorate get key')).startsWith('new'));
});
