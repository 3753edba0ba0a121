/** Which mirrors of a destination `promote`, `reset` and `status` act on. */
import { expect } from 'vitest';
import { checkpointKey } from '../../../src/kv/api/data/mirror-keys.ts';
import { listCheckpoints, listedStatusOf, NEW_CHECKPOINT, reset } from '../../../src/kv/tools/mirror/checkpoint.ts';
import { promote } from '../../../src/kv/tools/mirror/destination.ts';
import { ALL, type Scene, slowScenario } from './mirror-scene.ts';

const U = Buffer.from('u/');

async function mirrorOnce({ start }: Scene, ...prefixes: string[]): Promise<void> {
  for (const prefix of prefixes) expect(await start({ prefix: Buffer.from(prefix), once: true }).ended).toBeUndefined();
}

const rowsOf = async ({ destination }: Scene, within = ALL) =>
  (await listCheckpoints(destination, within)).map((mirror) => `${mirror.prefix} ${listedStatusOf(mirror, 0).state}`);

slowScenario('promotes only the mirror that a prefix names exactly', async (scene) => {
  await mirrorOnce(scene, 'app/', 'app2/');
  for (const typo of ['app', 'app/x', 'b'])
    await expect(promote(scene.destination, Buffer.from(typo))).rejects.toThrow('"app/", "app2/"');
  await promote(scene.destination, Buffer.from('app/'));
  expect(await rowsOf(scene)).toEqual(['app/ promoted', 'app2/ following']);
});

slowScenario('adds no mirror that overlaps another, by a reset or by a run', async (scene) => {
  await mirrorOnce(scene, 'app/', 'app2/');
  for (const prefix of ['ap', '', 'app/x'].map((text) => Buffer.from(text))) {
    await expect(reset(scene.destination, prefix)).rejects.toThrow(/overlaps.*"app\/"/);
    expect(await scene.start({ prefix }).ended).toMatch(/overlaps.*"app\/"/);
  }
  expect(await rowsOf(scene)).toEqual(['app/ following', 'app2/ following']);
});

slowScenario('resets a malformed checkpoint, which does not affect other mirrors', async (scene) => {
  await mirrorOnce(scene, 'a/');
  await scene.destination.put(checkpointKey(U), 'malformed');
  await promote(scene.destination, Buffer.from('a/'));
  await reset(scene.destination, U);
  expect(await rowsOf(scene)).toEqual(['a/ promoted', 'u/ copying']);
});

slowScenario('leaves out a promoted mirror that a newer one overlaps', async (scene) => {
  const { destination } = scene;
  await reset(destination, U);
  await promote(destination, U);
  await mirrorOnce(scene, '');
  await expect(promote(destination, U)).rejects.toThrow('all keys');
  expect([await rowsOf(scene), await rowsOf(scene, U)]).toEqual([[' following'], []]);
  await promote(destination, ALL);
  expect(await rowsOf(scene)).toEqual([' promoted']);
  await reset(destination, U);
  expect(await rowsOf(scene)).toEqual(['u/ copying']);
});

slowScenario('fails a promotion whose keys stay read-only under another mirror', async (scene) => {
  await mirrorOnce(scene, '');
  // Release 0.7.0 accepted the reset of an overlapping prefix.
  await scene.destination.putJson(checkpointKey(U), NEW_CHECKPOINT);
  await expect(promote(scene.destination, U)).rejects.toThrow(/read-only.*all keys/);
  expect(await rowsOf(scene)).toEqual([' following']);
});

slowScenario('does not advise a reset if the destination is the source', async (scene) => {
  const { source, destination, start } = scene;
  await source.put('k', 'v');
  expect(await start({ destination: source }).ended).toMatch(/are the same cluster$/);
  await mirrorOnce(scene, '');
  expect(await start({ source: destination }).ended).toMatch(/are the same cluster$/);
});
