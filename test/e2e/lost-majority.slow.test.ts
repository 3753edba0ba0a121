/** Destroys two of three nodes of a secure cluster, then runs the commands of the runbook as they are written. */
import { execFile } from 'node:child_process';
import { readFileSync, rmSync } from 'node:fs';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { QuorateClient } from '../../src/kv/client/index.js';
import { LocalCluster, until } from './support/local-cluster.js';
import { PROGRAM } from './support/program.js';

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

it('ends with three healthy nodes and all that the survivor had applied', { timeout: 180_000 }, async () => {
  const cluster = await LocalCluster.start({ secure: true });
  onTestFinished(() => cluster.close());
  const clientAt = (id: string): QuorateClient => {
    const client = new QuorateClient({ endpoints: [cluster.node(id).http], direct: false, ...cluster.access });
    onTestFinished(() => client.close());
    return client;
  };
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
