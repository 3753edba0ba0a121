/** Audit records of writes in the output of real nodes. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { RespClient } from '../../src/kv/chaos/support/resp-client.ts';
import { LocalCluster } from './support/local-cluster.ts';

const TIMEOUT = { timeout: 20_000 };

it('logs every write of a burst at the log level silent, with its key as text', async () => {
  const cluster = await LocalCluster.start({ redis: true, config: { log: { level: 'silent' } } });
  onTestFinished(() => cluster.close());
  const node = cluster.nodes[0]!;
  const client = cluster.connect({ endpoints: [node.http] });
  await client.admin.changeSettings({ auditWrites: [''] });
  const key = 'a\n{"audit":true}\u001b\u009b\u202e';
  await client.put(key, 'secret');
  const redis = await RespClient.connect(node.redis!);
  onTestFinished(() => redis.close());
  await redis.call('MSET', ...Array.from({ length: 10_000 }, (_, i) => [`k${i}`, 'secret']).flat());
  const output = (): string => cluster.nodes.map((each) => cluster.logOf(each)).join('');
  const records = () => output().match(/^.*"msg":"key written"\}$/gm) ?? [];
  await expect.poll(() => records().length, TIMEOUT).toBe(10_001);
  expect(records().map((line) => JSON.parse(line).key)).toContain(key);
  for (const text of ['secret', '\u001b', '\u009b', '\u202e']) expect(output()).not.toContain(text);
});

it('keeps a burst of lines for a reader that has stalled, and counts those that it must drop', async () => {
  const program = `
    import { createStdoutLogger } from ${JSON.stringify(join(import.meta.dirname, '../../src/kv/telemetry/stdout-logger.ts'))};
    // Makes the pipe non-blocking, as any use of process.stdout does.
    process.stdout;
    const log = createStdoutLogger('n1', 'info');
    for (let i = 0; i < 20_000; i++) log.info({ text: 'x'.repeat(1_000) }, 'line');
    process.stderr.write('done');
    process.stdin.resume();`;
  const child = spawn(process.execPath, ['--input-type=module', '--eval', program]);
  onTestFinished(() => void child.kill());
  await once(child.stderr, 'data');
  let output = '';
  child.stdout.on('data', (chunk) => (output += chunk));
  await expect.poll(() => output.slice(-100), TIMEOUT).toContain('"log lines dropped"}\n');
  const lines = output.trimEnd().split('\n');
  const { count } = JSON.parse(lines.pop()!);
  expect([lines.length + count, lines.length > 10_000]).toEqual([20_000, true]);
});
