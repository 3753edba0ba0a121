/**
 * Mirrors a bank while the mirror is killed, and both clusters are resharded and lose a node. Then promotes the destination
 * without the source. Meanwhile, other clients try to write the destination. `MIRROR_SEEDS=101-300` sets the seeds.
 */
import { expect, it } from 'vitest';
import { stagedKey } from '../../../src/kv/api/data/mirror-keys.ts';
import { ignore } from '../../../src/kv/client/abort.ts';
import { QuorateError } from '../../../src/kv/client/index.ts';
import { listCheckpoints } from '../../../src/kv/tools/mirror/checkpoint.ts';
import { promote } from '../../../src/kv/tools/mirror/destination.ts';
import { loseResponse } from '../../integration/client/tapped-client.ts';
import { ALL, codeAt, createScene, type Scene } from '../../integration/transfer/mirror-scene.ts';
import { Ledger } from '../../support/ledger.ts';

const [FIRST, LAST] = (process.env['MIRROR_SEEDS'] ?? '1-6').split('-').map(Number) as [number, number];
const NODES = ['n1', 'n2', 'n3'];

function ignoreFailure(error: unknown): void {
  if (!(error instanceof QuorateError)) throw error;
}

async function simulate(scene: Scene): Promise<void> {
  const { from, to, source, destination, start, sleep, until } = scene;
  const random = from.random.fork('mirror');
  const ledger = new Ledger(source, () => random.next());
  const checkpoint = async () => (await listCheckpoints(destination, ALL))[0]!.checkpoint;
  from.watch.retentionMs = random.pick([4_000, 600_000, 600_000]);
  let isWriting = true;
  const writers = Array.from({ length: 3 }, async () => {
    while (isWriting) {
      // Two of the largest values fill a change set.
      await ledger.transfer(random.chance(0.25) ? 270_000 : random.pick([0, 5_000])).catch(ignoreFailure);
      await sleep(random.between(0, 800));
    }
  });

  /** Stray writes that were accepted although the protection had been confirmed before they were sent. */
  const accepted: string[] = [];
  let [isProtected, isStraying, refused] = [false, true, 0];
  const strayRandom = from.random.fork('strays');
  const strays = NODES.map(async (node) => {
    // A destination with keys is rejected, so wait for the checkpoint.
    await until(async () => (await listCheckpoints(destination, ALL).catch(ignoreFailure))?.length);
    for (let i = 0; isStraying; i++) {
      const key = `stray/${node}/${i}`;
      const puts = [key, `${key}b`].map((each) => ({ op: 'put', key: each, value: 'v' }));
      const wasProtected = isProtected;
      const sent = strayRandom.chance(0.5)
        ? codeAt(to, node, `PUT /v1/kv/${key}`)
        : codeAt(to, node, 'POST /v1/txn', { success: puts });
      const code = await sent.catch(ignore);
      if (code === 'ok' && wasProtected) accepted.push(key);
      if (code === 'read_only') refused++;
      isProtected ||= Boolean((await checkpoint().catch(ignoreFailure))?.protection);
      await sleep(strayRandom.between(0, isProtected ? 400 : 20));
    }
  });

  const lateRequests: Promise<unknown>[] = [];
  /** Runs a mirror until it has sent some transactions. Its last one arrives late. */
  async function runAndKill(maxTransactions = 10): Promise<void> {
    const { reader, writer, ended, stop } = start();
    let left = random.between(1, maxTransactions);
    // Transfers would otherwise hardly ever be unfinished at a cut.
    reader.intercept = async ({ method }, forward) => {
      if (method === 'POST') {
        ledger.transfer().catch(ignoreFailure);
        await sleep(random.between(0, 30));
      }
      return forward();
    };
    writer.intercept = (request, forward) => {
      if (!request.url.includes('/v1/txn')) return forward();
      if (--left > 0) return random.chance(0.05) ? loseResponse(request, forward) : forward();
      lateRequests.push(sleep(random.between(0, 300)).then(forward).catch(ignore));
      stop();
      for (const { client } of [reader, writer]) client.close();
      return Promise.reject(new Error('killed'));
    };
    await ended;
  }

  let hasFaults = true;
  const faults = Promise.all(
    (
      [
        [from, source],
        [to, destination],
      ] as const
    ).map(async ([cluster, client]) => {
      await sleep(random.between(0, 3_000));
      await client.admin.reshard({ shards: random.pick([1, 4]) });
      await sleep(random.between(0, 600));
      const [node, isKill] = [random.pick(NODES), random.chance(0.5)];
      if (isKill) cluster.kill(node, random.pick(['kill', 'power-cut'] as const));
      else cluster.isolate(node);
      await sleep(random.between(500, 3_500));
      if (isKill) await cluster.boot(node);
      else cluster.heal();
    }),
  ).finally(() => {
    hasFaults = false;
  });
  while (hasFaults) await runAndKill();
  await faults;
  // A point is staged from its start after each kill, so a mirror that is always killed sooner would never complete it.
  let runs = 0;
  await until(() => runAndKill(10 * ++runs).then(async () => (await checkpoint()).consistent));
  isWriting = false;
  for (const node of NODES) from.isolate(node);
  isStraying = false;
  await Promise.all(strays);
  await promote(destination, ALL);
  await Promise.all(lateRequests);
  expect([accepted, await destination.count({ prefix: 'stray/' })]).toEqual([[], 0]);
  expect(refused).toBeGreaterThan(0);
  expect(await ledger.audit(destination)).toBeGreaterThan(0);
  expect(await destination.count({ prefix: stagedKey(ALL) })).toBe(0);
  for (const node of NODES) expect(await codeAt(to, node, `PUT /v1/kv/${node}`)).toBe('ok');
  from.heal();
  await Promise.all(writers);
}

it.each(Array.from({ length: LAST - FIRST + 1 }, (_, i) => FIRST + i))(
  'promotes the source at one instant, with seed %i',
  async (seed) => {
    const scene = await createScene(seed);
    await scene.from.settle(simulate(scene), 300_000);
  },
);
