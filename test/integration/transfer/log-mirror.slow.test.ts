/** A mirror keeps a log's cursors valid, and its promotion leaves the log usable. */
import { expect } from 'vitest';
import { reset } from '../../../src/kv/tools/mirror/checkpoint.ts';
import { promote } from '../../../src/kv/tools/mirror/destination.ts';
import { LEVEL_5 } from '../../../src/shardctrl/index.ts';
import { entry, fill, keysOf, LOG, upgrade, valuesOf } from '../logs/helpers.ts';
import { append, entriesOf, expectProtected, nextPosition } from './log-scene.ts';
import { ALL, type Scene, slowScenario } from './mirror-scene.ts';

const OLD = { level: LEVEL_5 };

const mirrorOnce = async ({ start }: Scene) => expect(await start({ once: true }).ended).toBeUndefined();

async function expectSameLog({ source, destination }: Scene, log = LOG): Promise<void> {
  expect(await entriesOf(destination, log)).toEqual(await entriesOf(source, log));
}

/** Runs a full copy, and kills the mirror before the given read of the source's keys. */
async function killBeforePage({ start }: Scene, page: number, beforeRead = async (_page: number) => {}) {
  const { reader, ended } = start({ once: true });
  const listPage = reader.client.listPage.bind(reader.client);
  let pages = 0;
  reader.client.listPage = async (options) => {
    if (++pages === page) throw new Error('killed');
    await beforeRead(pages);
    return listPage(options);
  };
  expect(await ended).toBe('killed');
}

for (const [release, level] of Object.entries({ 'level 6': {}, 'level 5': OLD })) {
  slowScenario(
    `protects the logs of ${release} after a full copy beside a writer, a point and a staged point`,
    async (scene) => {
      const { source, destination } = scene;
      await fill(source, 1_500);
      await fill(source, 1_100, '{idle}');
      let isDone = false;
      const writing = (async () => {
        while (!isDone) await append(scene, source, 'a');
      })();
      await mirrorOnce(scene);
      isDone = true;
      await writing;
      await fill(source, 1_000, '{staged}');
      await source.log(LOG).trim(3);
      await mirrorOnce(scene);
      await promote(destination, ALL);
      for (const log of [LOG, '{idle}', '{staged}']) {
        await expectSameLog(scene, log);
        await expectProtected(destination, log);
        expect(await nextPosition(destination, log)).toBe(await nextPosition(source, log));
      }
    },
    {},
    level,
  );

  slowScenario(
    `raises a counter of ${release} that the full copy has read before later entries`,
    async (scene) => {
      await fill(scene.source, 1_500);
      await killBeforePage(scene, 3, async (page) => void (page === 2 && (await fill(scene.source, 600))));
      await promote(scene.destination, ALL);
      expect(await nextPosition(scene.destination)).toBe(2_000);
      expect(await valuesOf(scene.destination.log(LOG))).toHaveLength(2_000);
    },
    {},
    level,
  );
}

slowScenario('replaces a longer log and another log in a failback, and tells their readers', async (scene) => {
  const { source, destination } = scene;
  await append(scene, source, 'ab');
  await mirrorOnce(scene);
  await promote(destination, ALL);
  await append(scene, destination, 'cde');
  for (const client of [destination, source]) await append(scene, client, 'a', '{other}');
  await append(scene, destination, 'a', '{gone}');
  await append(scene, source, 'cd');
  const [, , { cursor }] = (await Array.fromAsync(destination.log(LOG).read())) as [
    unknown,
    unknown,
    { cursor: string },
  ];
  await reset(destination, ALL);
  await mirrorOnce(scene);
  await promote(destination, ALL);
  for (const log of [LOG, '{other}']) await expectSameLog(scene, log);
  expect(await keysOf(destination)).toEqual(await keysOf(source));
  expect(await nextPosition(destination)).toBe(5);
  await expect(valuesOf(destination.log(LOG), cursor)).rejects.toMatchObject({ code: 'log_rewound' });
});

slowScenario('leaves a log usable if a failback is promoted before it has deleted the later entries', async (scene) => {
  const { source, destination } = scene;
  await fill(source, 5);
  await fill(destination, 1_500);
  await source.put('{a}', '1');
  await source.put(entry(7, '{a}'), '');
  await reset(destination, ALL);
  await killBeforePage(scene, 2);
  await promote(destination, ALL);
  expect(await nextPosition(destination)).toBe(1_501);
  expect(await destination.incr('{a}')).toMatchObject({ value: 2n });
});

slowScenario(
  'adds the stamps once the destination is upgraded',
  async (scene) => {
    const { source, destination, to, sleep } = scene;
    await append(scene, source, 'abc');
    await mirrorOnce(scene);
    await append(scene, source, 'd');
    await mirrorOnce(scene);
    expect(await valuesOf(destination.log(LOG))).toEqual([...'abcd']);
    await upgrade({ cluster: to, client: destination, sleep });
    await mirrorOnce(scene);
    await expectSameLog(scene);
  },
  OLD,
);

slowScenario('refuses a prefix that has the entries of a log without its counter', async (scene) => {
  const { source, destination } = scene;
  const prefix = Buffer.from(`${LOG}/`);
  const { mirror, ended } = scene.start({ prefix });
  await scene.until(() => mirror.status.consistent);
  await append(scene, source, 'a');
  expect(await ended).toContain('but not its counter');
  await append(scene, source, 'a', '{b}');
  expect(await scene.start({ prefix: Buffer.from('{b}/') }).ended).toContain('mirror the prefix "{b}" instead');
  expect(await keysOf(destination, '')).toEqual([`.quorate/mirror/${prefix}`]);
});
