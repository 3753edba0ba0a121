/** An import and the restore of a prefix keep a log's cursors valid, and never use a position twice. */
import { describe, expect } from 'vitest';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import { RestoreJournal } from '../../../src/kv/tools/backup/restore-journal.ts';
import { restorePrefix } from '../../../src/kv/tools/backup/restore-prefix.ts';
import { LEVEL_5 } from '../../../src/shardctrl/index.ts';
import { problem } from '../../kv/client/fake-cluster.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { loseResponse, TappedClient } from '../client/tapped-client.ts';
import { entry, fill, LOG, upTo, valuesOf } from '../logs/helpers.ts';
import {
  append,
  backUp,
  entriesOf,
  expectProtected,
  exportOf,
  importInto,
  nextPosition,
  restoreInto,
} from './log-scene.ts';
import { type Scene, slowScenario } from './mirror-scene.ts';

const OLD = { level: LEVEL_5 };
type Copy = (client: QuorateClient) => Promise<{ kept: number; diverged: number }>;

/** Each saves the source's keys now, and returns a function that writes them. */
const TOOLS: Record<string, (scene: Scene, prefix?: string) => Promise<Copy>> = {
  async import({ source }, prefix) {
    const items = await exportOf(source, prefix);
    return async (client) => ({ kept: 0, diverged: 0, ...(await importInto(client, items)) });
  },
  async restore(scene, prefix = '') {
    const backup = await backUp(scene, scene.source);
    return (client) => restoreInto(scene, client, backup, prefix);
  },
};
const CLEAN = { kept: 0, diverged: 0 };

describe.each(Object.entries(TOOLS))('%s', (tool, save) => {
  slowScenario('does not set a consumer back', async (scene) => {
    const { source } = scene;
    const consume = () => source.log(LOG).consume('c', (_, tx) => tx.incr('count'), { follow: false });
    await append(scene, source, 'abc');
    await consume();
    const copy = await save(scene, LOG);
    await append(scene, source, 'def');
    await consume();
    await copy(source);
    await consume();
    expect((await source.getJson('count'))?.value).toBe(6);
  });

  for (const [release, level] of Object.entries({ 'level 6': {}, 'level 5': OLD })) {
    slowScenario(
      `copies a log of ${release} to a new name, and over itself when it is longer or deleted`,
      async (scene) => {
        const { source, destination } = scene;
        await append(scene, source, 'abc');
        await source.put(`${LOG}/.consumers/c`, '2');
        await source.put('{own}', '1');
        await source.put(entry(1, '{own}'), '');
        const copy = await save(scene);
        const original = await entriesOf(source);
        for (const _ of upTo(2)) expect(await copy(destination)).toMatchObject(CLEAN);
        expect(await entriesOf(destination)).toEqual(original);
        await expectProtected(destination);
        expect(await destination.incr('{own}')).toMatchObject({ value: 2n });
        expect(await nextPosition(destination)).toBe(4);
        expect(await copy(destination)).toMatchObject({ kept: 1, diverged: 0 });
        await destination.log(LOG).delete();
        expect(await copy(destination)).toMatchObject({ kept: 1, diverged: 0 });
        const { items } = await destination.listPage({ prefix: `${LOG}/` });
        expect(items.map(({ value }) => `${value}`)).toEqual(['2', 'a', 'b', 'c']);
        expect(await nextPosition(destination)).toBe(5);
      },
      {},
      level,
    );

    slowScenario(
      `reports the entries of ${release} that another continuation has replaced, and leaves no gap`,
      async (scene) => {
        const { source, destination } = scene;
        await append(scene, source, 'a');
        await (await save(scene))(destination);
        await append(scene, destination, 'x');
        await append(scene, source, 'bcde');
        expect(await (await save(scene))(destination)).toMatchObject({ diverged: 5 });
        expect(await nextPosition(destination)).toBe(3);
        expect(await valuesOf(destination.log(LOG))).toEqual(['a', 'x', 'next']);
      },
      {},
      level,
    );

    slowScenario(
      `continues a shorter log of ${release}, and refuses another of that name`,
      async (scene) => {
        const { source, destination } = scene;
        await append(scene, source, 'a');
        await (await save(scene))(destination);
        await append(scene, source, 'bcd');
        await append(scene, source, 'aa', '{other}');
        await append(scene, destination, 'x', '{other}');
        await destination.log('{other}').delete();
        expect(await (await save(scene))(destination)).toMatchObject({ diverged: 3 });
        expect(await entriesOf(destination)).toEqual(await entriesOf(source));
        expect(await nextPosition(destination, '{other}')).toBe(2);
      },
      {},
      level,
    );

    // An export adds the stamps that the entries of level 5 lack.
    if (tool === 'restore' || level !== OLD)
      slowScenario(
        `creates the counter of ${release} for the prefix LOG/`,
        async (scene) => {
          await append(scene, scene.source, 'abc');
          expect(await (await save(scene, `${LOG}/`))(scene.destination)).toMatchObject(CLEAN);
          expect(await entriesOf(scene.destination)).toEqual(await entriesOf(scene.source));
          expect(await nextPosition(scene.destination)).toBe(4);
        },
        {},
        level,
      );
  }

  slowScenario('refills a gap only up to the position at which the log has forked', async (scene) => {
    const { source, destination } = scene;
    await append(scene, source, 'ab');
    await (await save(scene))(destination);
    await append(scene, source, 'cdef');
    await destination.log(LOG).delete();
    await append(scene, destination, 'stuvwxyz');
    await destination.log(LOG).delete();
    expect(await (await save(scene))(destination)).toMatchObject({ diverged: 4 });
    const { items } = await destination.listPage({ prefix: `${LOG}/` });
    expect(items.map(({ value }) => `${value}`)).toEqual(['a', 'b']);
  });

  slowScenario(
    'drops the stamps for a cluster at level 5',
    async (scene) => {
      const { source, destination } = scene;
      await append(scene, source, 'abc');
      const [whole, entries] = [await save(scene), await save(scene, `${LOG}/`)];
      expect(await entries(destination)).toMatchObject(CLEAN);
      expect(await nextPosition(destination)).toBe(4);
      expect(await whole(destination)).toMatchObject({ kept: 1, diverged: 0 });
      expect(await valuesOf(destination.log(LOG))).toEqual(['a', 'b', 'c', 'next']);
    },
    OLD,
  );

  slowScenario('keeps the expiry of entries, and the counter of a log without any', async (scene) => {
    const { source, destination } = scene;
    await source.log(LOG).append('a', { ttl: '1h' });
    await append(scene, source, 'ab', '{empty}');
    await source.log('{empty}').delete();
    await (await save(scene))(destination);
    expect((await destination.get(entry(1)))?.expiresInMs).toBeGreaterThan(3_000_000);
    expect(await destination.get(LOG)).toMatchObject({ expiresInMs: null });
    expect(await nextPosition(destination, '{empty}')).toBe(3);
  });

  slowScenario('shows a follower at the destination no gap', async (scene) => {
    const { source, destination } = scene;
    await fill(source, 1_200);
    const following = (async () => {
      for await (const { position } of destination.log(LOG).read({ follow: true })) if (position === '1200') return;
    })();
    await Promise.all([following, (await save(scene))(destination)]);
  });
});

slowScenario('does not disturb a writer while it brings trimmed entries back', async (scene) => {
  const { source, from } = scene;
  await fill(source, 300);
  const [items, backup] = [await exportOf(source), await backUp(scene, source)];
  const selection = { kind: 'prefix', bytes: Buffer.from(LOG) } as const;
  let [last, isDone] = [300, false];
  const writing = (async () => {
    while (!isDone) expect(await nextPosition(source)).toBe(++last);
  })();
  await source.log(LOG).trim(200);
  expect(await importInto(source, items)).toEqual({ applied: 300, kept: 1 });
  await source.log(LOG).trim(200);
  const monotonicMs = () => from.scheduler.nowMs;
  expect(await restorePrefix(backup, { client: source, selection, monotonicMs })).toMatchObject({
    restored: 199,
    kept: 1,
  });
  isDone = true;
  await writing;
  expect(await valuesOf(source.log(LOG), 0)).toHaveLength(last);
});

slowScenario('leaves no gap if a writer continues the log during an import', async (scene) => {
  const { source, destination, to } = scene;
  await append(scene, source, 'a');
  await importInto(destination, await exportOf(source));
  await append(scene, source, 'bcdef');
  const tap = new TappedClient(to);
  let requests = 0;
  tap.intercept = async ({ body }, forward) => {
    // By now, the import has stored entry 2, and has seen no difference.
    if (`${body}`.includes('log_stamp') && ++requests === 3) await append(scene, destination, 'x');
    return forward();
  };
  expect(await importInto(tap.client, await exportOf(source))).toEqual({ applied: 2, diverged: 5 });
  expect(await nextPosition(destination)).toBe(4);
  expect(await valuesOf(destination.log(LOG))).toEqual(['a', 'b', 'x', 'next']);
});

slowScenario('repeats the copies whose response is lost, or of which one is declined', async (scene) => {
  await append(scene, scene.source, 'abc');
  const tap = new TappedClient(scene.to);
  let requests = 0;
  tap.intercept = async (request, forward) => {
    if (!`${request.body}`.includes('log_stamp') || ++requests > 2) return forward();
    if (requests === 1) return loseResponse(request, forward);
    const response = await forward();
    const { results } = JSON.parse(`${response.body}`);
    results[1] = { status: 503, error: JSON.parse(`${problem(503, 'no_leader').body}`) };
    return { ...response, body: Buffer.from(JSON.stringify({ results })) };
  };
  expect(await importInto(tap.client, await exportOf(scene.source))).toEqual({ applied: 4 });
  expect(await entriesOf(scene.destination)).toEqual(await entriesOf(scene.source));
});

slowScenario('imports hand-written keys as ordinary keys, unless they belong to a protected log', async (scene) => {
  const { destination } = scene;
  const lines = (...pairs: [string, string][]) =>
    importInto(
      destination,
      pairs.map(([key, value]) => ({
        key: Buffer.from(key),
        value: Buffer.from(value),
        contentType: null,
        expiresInMs: null,
      })),
    );
  expect(await lines([LOG, '1'], [entry(1), 'a'])).toEqual({ applied: 2 });
  expect(await lines([entry(1), 'b'])).toEqual({ applied: 1 });
  expect(await nextPosition(destination)).toBe(2);
  expect(await lines([LOG, '1'], [entry(1), 'b'])).toEqual({ applied: 1, kept: 1 });
  expect(await lines([LOG, 'text'], [entry(1), 'c'])).toEqual({ diverged: 2 });
  expect(await valuesOf(destination.log(LOG))).toEqual(['b', 'next']);
});

for (const rangeBytes of [undefined, 1])
  slowScenario(
    `deletes later entries with --exact, but keeps the counter, in ranges of ${rangeBytes} bytes`,
    async (scene) => {
      const { source } = scene;
      const empty = await backUp(scene, source);
      await fill(source, 5);
      const backup = await backUp(scene, source);
      await fill(source, 1_100);
      const run = { backup: 'id', created: '', at: null, started: new Date().toISOString() };
      await using journal = await RestoreJournal.open(temporaryDirectory(), [], run);
      const options = { exact: true, journal, ...(rangeBytes && { rangeBytes }) };
      for (const deleted of [1_100, 0])
        expect(await restoreInto(scene, source, backup, LOG, options)).toMatchObject({
          deleted,
          kept: 1,
          unchanged: 5,
          conflict: 0,
        });
      await expect(valuesOf(source.log(LOG), 5)).rejects.toMatchObject({ code: 'log_truncated' });
      expect(await nextPosition(source)).toBe(1_106);
      expect(await restoreInto(scene, source, empty, LOG, { exact: true })).toMatchObject({ deleted: 6, kept: 1 });
      expect(await nextPosition(source)).toBe(1_107);
    },
  );

slowScenario('restores one key of a log, and raises a counter despite --keep-existing', async (scene) => {
  const { source, destination } = scene;
  await append(scene, source, 'a');
  await importInto(destination, await exportOf(source));
  await append(scene, source, 'bc');
  const backup = await backUp(scene, source);
  const key = (name: string) => ({ selection: { kind: 'key', bytes: Buffer.from(name) } }) as const;
  expect(await restoreInto(scene, destination, backup, '', key(entry(1)))).toMatchObject({ unchanged: 1 });
  expect(await restoreInto(scene, destination, backup, '', key(entry(2)))).toMatchObject({ restored: 1 });
  expect(await restoreInto(scene, destination, backup, LOG, { keepExisting: true })).toMatchObject({
    restored: 2,
    kept: 0,
  });
  expect(await nextPosition(destination)).toBe(4);
  expect(await restoreInto(scene, destination, backup, '', key(LOG))).toMatchObject({ kept: 1 });
});

slowScenario('keeps the consumers in an exact restore, unless the prefix names them', async (scene) => {
  const { source } = scene;
  const log = source.log(LOG);
  const positions = async () => (await log.info()).consumers.map(({ name, position }) => name + position);
  await append(scene, source, 'a');
  await log.consume('old', () => {}, { follow: false });
  const backup = await backUp(scene, source);
  await append(scene, source, 'b');
  for (const name of ['new', 'old']) await log.consume(name, () => {}, { follow: false });
  await restoreInto(scene, source, backup, LOG, { exact: true });
  expect(await positions()).toEqual(['new2', 'old2']);
  await restoreInto(scene, source, backup, `${LOG}/.consumers/`, { exact: true });
  expect(await positions()).toEqual(['old1']);
});
