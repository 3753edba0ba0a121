/** Changes what earlier releases have stored: the zones of their nodes, the shards of their leases, and the owner of their restore points. */
import { execFileSync } from 'node:child_process';
import { cpSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { followerForTest } from '../support/test-cluster.ts';
import { PHASES } from './fixture.ts';
import { RELEASED } from './released.ts';

describe.each(RELEASED)('$name', ({ directory, facts, isOldest, isNewest, start }) => {
  // This is not about a format, so the lowest and the highest feature level are enough. CI rejects a skipped test.
  it.each(isOldest || isNewest ? ['zone'] : [])(
    'lets each node gain, change and lose its %s at a restart',
    async () => {
      const zones: Record<string, string> = { n1: 'a', n2: 'b', n3: '' };
      const { cluster, client } = await start({
        prepare: ({ id, dataDir }) => execFileSync('tar', ['-xzf', join(directory, `${id}.tar.gz`), '-C', dataDir]),
        launch: (id) => ({ environment: { QUORATE_LABELS: `zone=${zones[id]}` } }),
      });
      const labels = async () => (await client.admin.map()).nodes.map((node) => node.labels);
      await expect.poll(labels, { timeout: 60_000 }).toEqual([{ zone: 'a' }, { zone: 'b' }, {}]);
      Object.assign(zones, { n1: '', n2: 'a', n3: 'c' });
      for (const node of cluster.nodes) {
        await cluster.kill(node);
        cluster.startNode(node);
        await cluster.whenReady(node);
      }
      await expect.poll(labels, { timeout: 60_000 }).toEqual([{}, { zone: 'a' }, { zone: 'c' }]);
    },
  );

  it.each(isNewest ? ['leases and locks'] : [])('keeps its %s through finalization, a split and a merge', async () => {
    const { client, quorate } = await start({
      prepare: ({ id, dataDir }) => execFileSync('tar', ['-xzf', join(directory, `${id}.tar.gz`), '-C', dataDir]),
    });
    await quorate('upgrade', 'finalize');
    for (const [shards, method] of [
      [6, 'split'],
      [1, 'copy'],
    ] as const) {
      const plan = (await client.admin.reshard({ shards })).id!;
      await expect.poll(() => client.admin.planStatus(plan), { timeout: 60_000 }).toMatchObject({ state: 'done' });
      expect(await client.admin.planReceipts(plan)).toContainEqual(expect.objectContaining({ method }));
      for (const phase of PHASES) {
        const { lease, lockToken } = facts[phase];
        await client.renewLease(lease);
        expect((await client.inspectLease(lease))?.keys.map(String)).toEqual([`${phase}-lock`, `${phase}/leased`]);
        expect(await client.inspectLock(`${phase}-lock`)).toMatchObject({ token: BigInt(lockToken), waiters: 1 });
      }
    }
    for (const phase of PHASES) {
      await client.revokeLease(facts[phase].lease);
      expect(await client.get(`${phase}/leased`)).toBeNull();
      const next = await client.inspectLock(`${phase}-lock`);
      expect(next).toMatchObject({ waiters: 0 });
      expect(next!.token).toBeGreaterThan(BigInt(facts[phase].lockToken));
    }
    await quorate('verify', '--watch');
  });

  it.each(facts.logged.level2 ? ['points'] : [])(
    'keeps the %s when a restored cluster takes them over',
    async (folder) => {
      const { cluster, env, quorate } = await start({ nodes: 2 });
      const target = join(cluster.dir, folder);
      cpSync(join(directory, folder), target, { recursive: true });
      const files = readdirSync(target, { recursive: true, encoding: 'utf8' });
      const follow = () => followerForTest(target, env, '--interval', '1s', '--keep', '1s');
      await quorate('restore', target);
      await expect.poll(follow().log, { timeout: 60_000 }).toContain('belongs to cluster');
      await quorate('backup', 'take-over', target);
      await expect.poll(follow().log, { timeout: 60_000 }).toContain('expired restore points deleted');
      expect(readdirSync(target, { recursive: true })).toEqual(expect.arrayContaining(files));
    },
  );
});
