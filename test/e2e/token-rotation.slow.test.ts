/** Long-running commands while the root token is rotated as docs/operators/security.md describes. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { startFollower } from './support/follower.ts';
import { LocalCluster } from './support/local-cluster.ts';
import { PROGRAM } from './support/program.ts';

const NEW_TOKEN = 'the-token-after-the-rotation';
const WAIT = { timeout: 30_000 };

it('keeps a watch, a lock and a backup running, and ends a watch once its token is revoked', async () => {
  const cluster = await LocalCluster.start({ secure: true, shards: 1 });
  onTestFinished(() => cluster.close());
  const file = join(cluster.dir, 'certs/root.token');
  const env = { ...cluster.environment, QUORATE_TOKEN: '', QUORATE_TOKEN_FILE: file };
  function start(...args: string[]) {
    const child = spawn(process.execPath, [PROGRAM, ...args], { env });
    onTestFinished(() => void child.kill());
    const command = { child, output: '', exit: once(child, 'close').then(([code]) => code) };
    for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk) => (command.output += chunk));
    return command;
  }
  const oldToken = cluster.access.token!;
  const after = cluster.connect({ token: NEW_TOKEN });
  // Each node reads the file at its own time.
  async function expectOnAllNodes(token: string, status: number) {
    const headers = { Authorization: `Bearer ${token}` };
    for (const endpoint of cluster.endpoints)
      await expect.poll(async () => (await rawRequest(endpoint, '/v1/kv/k', { headers })).status, WAIT).toBe(status);
  }
  const watch = start('watch', 'app/');
  const lock = start('lock', 'job', '--', process.execPath, '-e', "console.log('running'); process.stdin.resume()");
  const follower = startFollower(join(cluster.dir, 'backup'), env, '--interval', '1s');
  onTestFinished(async () => void (await follower.stop().catch(() => null)));
  await expect.poll(() => watch.output + lock.output, WAIT).toMatch(/synced.*running/s);
  await follower.next();

  writeFileSync(file, `${oldToken}\n${NEW_TOKEN}\n`);
  await expectOnAllNodes(NEW_TOKEN, 404);
  writeFileSync(file, `${NEW_TOKEN}\n`);
  await expectOnAllNodes(oldToken, 401);

  await after.put('app/k', 'rotated');
  await expect.poll(() => watch.output, WAIT).toContain('rotated');
  await follower.next();
  lock.child.stdin.end();
  expect(await lock.exit).toBe(0);
  // Without the release, the lock would stay taken for its TTL.
  expect(await after.inspectLock('job')).toBeNull();

  writeFileSync(file, '');
  expect(await watch.exit).toBe(1);
  expect(watch.output).toMatch(/unknown, expired or revoked \(reported by https:.*root\.token has no token/);
});
