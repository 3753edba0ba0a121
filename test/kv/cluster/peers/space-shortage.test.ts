import { expect, it } from 'vitest';
import { SpaceShortage } from '../../../../src/kv/cluster/peers/space-shortage.ts';

/** A node with shards 1 and 2, of which the second is larger. */
function newNode() {
  const replicas = new Map(
    [1, 2].map((group) => [
      group,
      {
        group,
        id: 3,
        failure: null,
        snapshotIncoming: false,
        logBytes: 0,
        engine: { sizeBytes: async () => (group === 1 ? state.fileBytes : 0) },
      },
    ]),
  );
  const shards = [1, 2].map((id) => ({ id, members: [{ node: 'n3', replica: 3 }], joining: [] }));
  const state = { isShort: false, isLagging: true, isNearlyFull: false, fileBytes: 0 };
  const shortage = new SpaceShortage({
    host: { groups: () => [...replicas.keys()], get: (group: number) => replicas.get(group) } as never,
    maps: { map: { shards } } as never,
    outOfSpace: () => state.isShort,
    nearlyFull: () => state.isNearlyFull,
    isLagging: () => state.isLagging,
    dataBytesOf: ({ group }) => group,
  });
  /** Returns the groups that are reported afterwards. */
  const run = (seconds: number, changes: Partial<typeof state>): number[] => {
    Object.assign(state, changes);
    for (let i = 0; i < 4 * seconds; i++) shortage.advance(250);
    return shortage.unfit.map(({ group }) => group);
  };
  return { run, shards, replicas };
}

it('reports at once when a snapshot does not fit', () => {
  const { run, replicas } = newNode();
  replicas.get(2)!.snapshotIncoming = true;
  expect(run(1, { isShort: true })).toEqual([]);
  replicas.get(2)!.snapshotIncoming = false;
  expect(run(1, {})).toEqual([2, 1]);
});

it('adds up brief shortages while a replica is behind', () => {
  const { run } = newNode();
  expect(run(2, { isShort: true })).toEqual([]);
  expect(run(600, { isShort: false })).toEqual([]);
  expect(run(1, { isShort: true })).toEqual([2, 1]);
  expect(run(3, { isShort: false })).toEqual([]);
});

it('forgets a shortage once all replicas have caught up', () => {
  const { run } = newNode();
  run(2, { isShort: true });
  run(1, { isShort: false, isLagging: false });
  expect(run(2, { isShort: true, isLagging: true })).toEqual([]);
});

it('reports nothing while the replicas keep up', () => {
  expect(newNode().run(60, { isShort: true, isLagging: false })).toEqual([]);
});

it('gives the other replicas time after one was removed', () => {
  const { run, shards } = newNode();
  expect(run(3, { isShort: true })).toEqual([2, 1]);
  shards[1]!.members = [];
  expect(run(2, {})).toEqual([]);
  expect(run(1, {})).toEqual([1]);
});

it('reports a replica whose garbage keeps the disk nearly full, unless compaction is shrinking it', async () => {
  const { run } = newNode();
  const after = async (fileMib: number): Promise<number[]> => {
    run(10, { isLagging: false, isNearlyFull: true, fileBytes: fileMib * 2 ** 20 });
    await new Promise(setImmediate);
    return run(0, {});
  };
  expect(await after(100)).toEqual([]);
  expect(await after(50)).toEqual([]);
  expect(await after(50)).toEqual([1]);
  expect(await after(4)).toEqual([]);
});

it.each([
  ['state', 50, 0],
  ['log', 1, 50],
])('keeps reporting a replica that keeps up while garbage in its %s fills the disk', async (_, fileMib, logMib) => {
  const { run, replicas } = newNode();
  replicas.get(1)!.logBytes = logMib * 2 ** 20;
  for (let i = 0; i < 2; i++) {
    run(10, { isShort: true, isLagging: false, isNearlyFull: true, fileBytes: fileMib * 2 ** 20 });
    await new Promise(setImmediate);
  }
  // The report must last until a heartbeat has carried it and the controller has had its next round.
  expect(run(2, {})).toEqual([1]);
});
