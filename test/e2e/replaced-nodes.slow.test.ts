/** Commands that keep running while every node is replaced by one at a new address. */
import { spawn } from 'node:child_process';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { type LocalCluster, until } from './support/local-cluster.ts';
import { PROGRAM } from './support/program.ts';
import { clusterForTest, followerForTest, outputOf } from './support/test-cluster.ts';

const WAIT_MS = 60_000;

function start(env: NodeJS.ProcessEnv, ...args: string[]) {
  const child = spawn(process.execPath, [PROGRAM, ...args], { env });
  onTestFinished(() => void child.kill('SIGKILL'));
  let output = '';
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk) => (output += chunk));
  return {
    child,
    output: () => output,
    prints: (text: string) => expect.poll(() => output, { timeout: WAIT_MS }).toContain(text),
  };
}

/** Leaves the last of the removed nodes running, as an operator may. */
async function replaceAll(cluster: LocalCluster): Promise<void> {
  const old = [...cluster.nodes];
  for (const node of old) {
    const { id } = await cluster.join(`new-${node.id}`);
    await cluster.whenReady(cluster.node(id));
    await until(`${id} to join`, WAIT_MS, async () => (await cluster.map()).nodes.some((each) => each.id === id));
    // With this node as its only endpoint, the command must follow the cluster too.
    await outputOf(cluster, ['nodes', 'drain', node.id, '--endpoints', node.http]);
    if (node !== old.at(-1)) await cluster.kill(node);
  }
}

it('continues a backup, a mirror, a watch, a lock, its waiter and a lease', async () => {
  const shape = { nodes: 2, shards: 1, replicas: 2 };
  const [source, standby] = [await clusterForTest(shape), await clusterForTest(shape)];
  const env = source.environment;
  const lease = (await outputOf(source, ['lease', 'grant', '--ttl', '15s'])).trim();
  const backup = followerForTest(join(source.dir, 'backup'), env, '--interval', '1s');
  const mirror = start(env, 'mirror', '--to', standby.endpoints.join(','));
  const watch = start(env, 'watch', '--endpoints', source.endpoints[0]!);
  const keeper = start(env, 'lease', 'keep-alive', lease);
  const holder = start(env, 'lock', 'job', '--', 'sh', '-c', 'echo holding; read line');
  await Promise.all([backup.next(), mirror.prints('following'), watch.prints('synced'), holder.prints('holding')]);
  const waiter = start(env, 'lock', 'job', '--', 'echo', 'my turn');
  await expect.poll(() => outputOf(source, ['lock-status', 'job']), { timeout: WAIT_MS }).toContain('1 waiter');

  await Promise.all([replaceAll(source), replaceAll(standby)]);

  const [client, copy] = [source.connect(), standby.connect()];
  await client.put('after', 'the replacement');
  await Promise.all([backup.next(), watch.prints('put after')]);
  await expect.poll(() => copy.get('after'), { timeout: WAIT_MS }).not.toBeNull();
  const leftMs = async () => (await client.inspectLease(lease))!.expiresInMs;
  await expect.poll(leftMs, { timeout: WAIT_MS }).toBeLessThan(13_000);
  await expect.poll(leftMs, { timeout: WAIT_MS }).toBeGreaterThan(13_000);
  expect([keeper.child.exitCode, waiter.output()]).toEqual([null, '']);
  holder.child.stdin.end('\n');
  await waiter.prints('my turn');
  await expect.poll(() => holder.child.exitCode, { timeout: WAIT_MS }).toBe(0);
});
