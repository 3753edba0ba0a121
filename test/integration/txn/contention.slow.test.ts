/** Latency and fairness of transactions, in simulated time. */
import { expect, it } from 'vitest';
import { get, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { expectNoLeftovers, keyOn, onApply, readAll, run, send, transfer } from './helpers.ts';

it('commits on two shards within four times the latency of a put', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const [a, b] = [keyOn(cluster, 2, 'a'), keyOn(cluster, 1, 'b')];
  const node = cluster.leaderOf(2)!;
  const timeMs = async (request: () => Promise<unknown>): Promise<number> => {
    const startMs = cluster.scheduler.nowMs;
    for (let i = 0; i < 30; i++) await request();
    return cluster.scheduler.nowMs - startMs;
  };
  await run(cluster, transfer(a, b));
  const kinds = new Set<string>();
  onApply(({ kind }) => kinds.add(kind));
  const request = {
    method: 'PUT',
    url: `http://${node}:80/v1/kv/${a}`,
    headers: {},
    body: Buffer.from('0'),
    timeoutMs: 9_000,
  } as const;
  const putMs = await cluster.settle(timeMs(() => cluster.http.send(request)));
  expect(await cluster.settle(timeMs(() => send(cluster, transfer(a, b), { node })))).toBeLessThan(4 * putMs);
  expect(kinds).not.toContain('txn_resolve');
});

it('starves neither transactions, plain requests nor a reshard on a hot key', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
  const accounts = Array.from({ length: 30 }, (_, i) => `account-${i}`);
  const hot = keyOn(cluster, 2, 'account-1x');
  const total = ({ results }: Awaited<ReturnType<typeof send>>) =>
    results.reduce((sum, { value }) => sum + Number(value ?? 0), 0);
  let stopped = false;
  let slowestMs = 0;
  const repeat = async (request: (node: string) => Promise<void>): Promise<void> => {
    while (!stopped) {
      const startMs = cluster.scheduler.nowMs;
      await request(cluster.random.pick(['n1', 'n2', 'n3']));
      slowestMs = Math.max(slowestMs, cluster.scheduler.nowMs - startMs);
    }
  };
  let transfers = 0;
  const clients = [
    ...accounts.slice(0, 16).map((account) =>
      repeat(async (node) => {
        expect(await send(cluster, transfer(account, hot), { node })).toMatchObject({ status: 200 });
        transfers++;
      }),
    ),
    repeat(async (node) => expect(total(await send(cluster, readAll([hot, ...accounts]), { node }))).toBe(0)),
    repeat(async (node) => expect((await cluster.send(node, get(hot))).kind).not.toBe('failed')),
    repeat(async (node) => {
      const write = {
        kind: 'incr',
        key: Buffer.from(hot),
        by: 0n,
        ttlMs: 0,
        condition: { kind: 'none' },
        idempotency: null,
      } as const;
      expect((await cluster.send(node, write)).kind).toBe('incremented');
    }),
  ];
  await cluster.until(() => transfers > 50, 'transfers');
  const { admin } = cluster.node('n1');
  unwrap(await cluster.settle(admin.reshard({ shards: 2, dry_run: false }, 8_000)));
  await cluster.untilPlanEnds();
  stopped = true;
  await cluster.settle(Promise.all(clients));
  expect(cluster.node('n1').maps.retired).toEqual([2]);
  expect(slowestMs).toBeLessThan(1_000);
  expect(await cluster.value('n1', hot)).toBe(String(transfers));
  await expectNoLeftovers(cluster);
});

it('serves a wide transaction whose keys are held by transactions that queue for seconds on another shard', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  cluster.network.setFaults({ delayMinMs: 10, delayMaxMs: 15 });
  const accounts = Array.from({ length: 30 }, (_, i) => keyOn(cluster, 1, `account-${i}-`));
  const hot = keyOn(cluster, 2, 'hot');
  let stopped = false;
  const clients = [...accounts, ...accounts.slice(15)].map(async (account) => {
    while (!stopped) await send(cluster, transfer(account, hot));
  });
  for (let audit = 0; audit < 3; audit++) expect((await run(cluster, readAll([...accounts, hot]))).status).toBe(200);
  stopped = true;
  await cluster.settle(Promise.all(clients));
});
