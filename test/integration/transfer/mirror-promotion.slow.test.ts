/** Promotions in the middle of a point that is too large for one transaction. */
import { expect } from 'vitest';
import { stagedKey } from '../../../src/kv/api/data/mirror-keys.ts';
import { listCheckpoints, statusOf } from '../../../src/kv/tools/mirror/checkpoint.ts';
import { promote } from '../../../src/kv/tools/mirror/destination.ts';
import { TappedClient } from '../client/tapped-client.ts';
import { keysNamed } from '../scenarios/helpers.ts';
import { ALL, contentsOf, putAll, type Scene, slowScenario } from './mirror-scene.ts';

const KEYS = keysNamed('k', 6);
/** Two of these fill a change set, so that the keys make three. */
const NEW_VALUE = 'n'.repeat(300_000);
/** A restarted mirror takes over the checkpoint, and then stages and applies each set. */
const [STAGED_AFTER, DONE_AFTER] = [4, 7];

/** Lets `count` transactions through, and holds back the next. Resolves to a function that delivers that one. */
function holdAfter(client: TappedClient, count: number): Promise<() => Promise<unknown>> {
  let left = count;
  return new Promise((held) => {
    client.intercept = ({ url }, forward) =>
      url.includes('/v1/txn') && left-- <= 0 ? new Promise(() => held(forward)) : forward();
  });
}

async function killInLargePoint({ source, start }: Scene, transactions: number) {
  await putAll(source, KEYS, 'old');
  await start({ once: true }).ended;
  await putAll(source, KEYS, NEW_VALUE);
  const { writer, stop } = start();
  const deliver = await holdAfter(writer, transactions);
  stop();
  return deliver;
}

const initials = async ({ destination }: Scene) => (await contentsOf(destination)).map((line) => line[3]).join('');
const status = async ({ destination }: Scene) => statusOf((await listCheckpoints(destination, ALL))[0]!.checkpoint, 0);

for (let transactions = 1; transactions <= DONE_AFTER; transactions++) {
  slowScenario(
    `promotes all or none of a point if the mirror dies after ${transactions} transactions`,
    async (scene) => {
      const deliver = await killInLargePoint(scene, transactions);
      await promote(scene.destination, ALL);
      await deliver();
      expect(await initials(scene)).toBe(transactions < STAGED_AFTER ? 'oooooo' : 'nnnnnn');
      expect(await status(scene)).toMatchObject({ state: 'promoted', consistent: true });
      expect(await scene.destination.count({ prefix: stagedKey(ALL) })).toBe(0);
    },
  );
}

slowScenario('shows an interrupted promotion, which two others finish together', async (scene) => {
  await killInLargePoint(scene, STAGED_AFTER);
  expect(await status(scene)).toMatchObject({ state: 'following', point_in_progress: true });
  const operator = new TappedClient(scene.to);
  promote(operator.client, ALL).catch(() => {});
  await holdAfter(operator, 2);
  expect(await status(scene)).toMatchObject({ state: 'promoting' });
  await Promise.all([promote(scene.destination, ALL), promote(scene.destination, ALL)]);
  expect(await initials(scene)).toBe('nnnnnn');
});

slowScenario('does not complete a point whose first sets an interrupted promotion has discarded', async (scene) => {
  const deliver = await killInLargePoint(scene, STAGED_AFTER - 1);
  await scene.destination.deletePrefix(stagedKey(ALL));
  await deliver();
  await promote(scene.destination, ALL);
  expect([await initials(scene), (await status(scene)).consistent]).toEqual(['oooooo', true]);
});

slowScenario('reports that the destination is not consistent if a staged set is lost', async (scene) => {
  await killInLargePoint(scene, STAGED_AFTER);
  await scene.destination.deletePrefix(stagedKey(ALL, 1));
  await promote(scene.destination, ALL);
  expect(await status(scene)).toMatchObject({ state: 'promoted', consistent: false });
});

slowScenario('repairs a lost staged set with a full copy', async (scene) => {
  await killInLargePoint(scene, STAGED_AFTER);
  await scene.destination.deletePrefix(stagedKey(ALL, 1));
  await scene.start({ once: true }).ended;
  expect(await initials(scene)).toBe('nnnnnn');
});

slowScenario('is not consistent before the first point after a full copy', async (scene) => {
  await putAll(scene.source, KEYS);
  await holdAfter(scene.start().writer, 4);
  expect(await initials(scene)).toBe('vvvvvv');
  expect(await status(scene)).toMatchObject({ state: 'copying', consistent: false });
});

slowScenario('deletes more large values than one transaction may name', async ({ source, destination, start, to }) => {
  await putAll(source, keysNamed('k', 150));
  await start({ once: true }).ended;
  await source.deletePrefix('k');
  const { writer, ended } = start({ once: true });
  // A value above the limit gets the same error as 100 MiB of stored values would.
  const tooLarge = Buffer.from(JSON.stringify({ success: [{ op: 'put', key: 'k', value: 'v'.repeat(2 ** 20 + 1) }] }));
  writer.intercept = (request, forward) =>
    `${request.body}`.split('"op"').length > 101 ? to.http.send({ ...request, body: tooLarge }) : forward();
  expect(await ended).toBeUndefined();
  expect(await contentsOf(destination)).toEqual([]);
});
