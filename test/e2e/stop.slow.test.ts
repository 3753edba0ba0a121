/** Stops real nodes while a majority depends on them. */
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { keyPath, rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { type LocalNode, until } from './support/local-cluster.ts';
import { clusterForTest, failure, outputOf, runOn } from './support/test-cluster.ts';

/** Writes through `node` on a few connections, without retries, until the test ends. */
function startWriters(node: LocalNode) {
  const failures: string[] = [];
  let [sent, isDone] = [0, false];
  const writers = Array.from({ length: 4 }, async () => {
    for (; !isDone; await sleep(20)) {
      await rawRequest(node.http, keyPath(`key-${sent++}`), { method: 'PUT', body: 'v' }).then(
        ({ status, body }) => status === 201 || failures.push(`${status} ${body}`),
        (error: Error) => failures.push(error.message),
      );
    }
  });
  onTestFinished(async () => {
    isDone = true;
    await Promise.all(writers);
  });
  return async function expectProgress(): Promise<void> {
    const goal = sent + 100;
    await until('further writes', 60_000, async () => sent >= goal || failures.length > 0);
    expect(failures).toEqual([]);
  };
}

it('fails no write when nodes restart right after another has gone permanently', async () => {
  const cluster = await clusterForTest({ nodes: 4, shards: 4 });
  const expectProgress = startWriters(cluster.node('n1'));
  await expectProgress();
  // n3 is a member of the controller too.
  expect(await cluster.kill(cluster.node('n3'), 'SIGTERM')).toBe(0);
  for (const node of [cluster.node('n2'), cluster.node('n4')]) {
    expect(await cluster.kill(node, 'SIGTERM')).toBe(0);
    await expectProgress();
    await cluster.connect().admin.changeSettings({ autoReplace: true });
    await cluster.whenReady(node);
  }
});

it('answers ok-to-stop, exits on a second signal, and does not wait without a majority', async () => {
  const config = { defaults: { rebuild_after_ms: 300_000 } };
  const cluster = await clusterForTest({ nodes: 4, shards: 1, config });
  const [n1, n2] = [cluster.node('n1'), cluster.node('n2')];
  const client = cluster.connect();
  await until('the default setting', 30_000, async () => (await client.admin.settings()).rebuild_after === '5m');
  expect(await outputOf(cluster, ['nodes', 'ok-to-stop', 'n2'])).toBe('n2 can stop: no majority depends on it\n');
  await cluster.kill(cluster.node('n3'));
  const result = await runOn(cluster, ['nodes', 'ok-to-stop', 'n2', '-o', 'json']);
  expect(result).toMatchObject(failure('not safe to stop n2'));
  expect(JSON.parse(result.out)).toMatchObject({ ok: false, reasons: [{ group: 'controller' }, { group: 's1' }] });

  n2.process!.kill('SIGTERM');
  await until('the stop to be delayed', 30_000, async () => cluster.logOf(n2).includes('stop_delayed'));
  expect(await cluster.kill(n2, 'SIGTERM')).toBe(143);

  expect(await cluster.kill(n1, 'SIGTERM')).toBe(0);
  expect(cluster.logOf(n1)).toContain('a repair needs a spare node and a working majority');
});
