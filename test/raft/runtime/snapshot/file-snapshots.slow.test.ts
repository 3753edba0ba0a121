/** Tests the protocol for snapshots that travel as files, on simulated engines. */
import { expect, it, vi } from 'vitest';
import { Channel } from '../../../../src/raft/index.ts';
import { chainOf, registerKey } from '../chain-machine.ts';
import { GROUP } from '../world.ts';
import { fat, framesOf, withLaggard } from './laggard.ts';

/** n3 is down, and needs a snapshot of `registers` times 10 kB from n1. */
async function setUp(seed: string, registers = 100) {
  // A `ChainMachine` reports no size, which counts as 0.
  const { world, n3 } = await withLaggard(seed, fat(registers), { maxRowSnapshotBytes: -1 });
  const n1 = world.leader!;
  const sent = framesOf(n1);
  const encodings = () => [
    ...new Map(sent.flatMap((f) => (f.kind === 'begin' ? [[f.stream, f.fileBytes ? 'files' : 'rows']] : []))).values(),
  ];
  const untilMidway = async (): Promise<void> => {
    n3.engineDelayMs = (operation) => (operation === 'write' ? 300 : 0.2);
    await world.run(n3.start());
    await world.until(() => sent.some(({ seq }) => seq === 8));
  };
  const expectCaughtUp = async (later: string[] = []): Promise<void> => {
    await world.converged();
    expect(n3.chain.chain).toBe(chainOf(['before=1', ...fat(registers), ...later]));
    for (const [name, value] of fat(registers).map((text) => text.split('=')))
      expect(n3.chain.register(name!)).toBe(value);
    await world.until(() =>
      world.nodes.every(({ engines }) => engines.openExports === 0 && engines.names().length === 1),
    );
    await world.end();
  };
  return { world, n1, n3, sent, encodings, untilMidway, expectCaughtUp };
}

it("takes the snapshot's index from the checkpoint, which writes have advanced meanwhile", async () => {
  const { world, n1, n3, sent, encodings, expectCaughtUp } = await setUp('index');
  const before = n1.replica.applied;
  const exportFiles = vi.spyOn(n1.engines, 'exportFiles');
  n1.engineDelayMs = (operation) => (operation === 'flush' ? 3_000 : 0.2);
  await world.run(n3.start());
  await world.until(() => exportFiles.mock.calls.length > 0);
  await world.put(['a=1', 'b=2']);
  await expectCaughtUp(['a=1', 'b=2']);
  expect(sent[0]).toMatchObject({ index: before + 2 });
  expect(encodings()).toEqual(['files']);
});

it('rejects files that open at another index than announced', async () => {
  const { world, n3, encodings, expectCaughtUp } = await setUp('older');
  const importFiles = n3.engines.importFiles.bind(n3.engines);
  vi.spyOn(n3.engines, 'importFiles').mockImplementationOnce(async (name) => ({
    ...(await importFiles(name)),
    write: async () => {},
  }));
  await world.run(n3.start());
  await expectCaughtUp();
  expect(n3.events.join()).toContain('they are at index 0 instead of');
  expect(encodings()).toEqual(['files', 'files']);
});

it('reports its bytes and the remaining time', async () => {
  const { world, n1, untilMidway, expectCaughtUp } = await setUp('progress');
  await untilMidway();
  const { bytes, totalBytes, etaMs } = n1.replica.snapshotProgress(3)!;
  expect(totalBytes / 1e6).toBeCloseTo(1, 1);
  expect(bytes / totalBytes).toBeCloseTo(0.3, 1);
  const fromMs = world.scheduler.nowMs;
  await world.until(() => n1.replica.snapshotProgress(3) === null);
  expect(Math.abs(etaMs! / (world.scheduler.nowMs - fromMs) - 1)).toBeLessThan(0.2);
  await expectCaughtUp();
});

it.each(['sender', 'receiver'])('completes after a crash of the %s at every step', async (victim) => {
  let steps = 0;
  for (let isOver = false; !isOver; steps++) {
    for (const kind of ['power-cut', 'kill'] as const) {
      const { world, n1, n3, expectCaughtUp } = await setUp('crash', 16);
      const exportFiles = vi.spyOn(n1.engines, 'exportFiles');
      await world.run(n3.start());
      await world.until(() => exportFiles.mock.calls.length > 0);
      let left = steps;
      await world.scheduler.runWhile(() => left-- > 0);
      isOver = n3.chain.count > 1 && n3.engines.names().length === 1 && n1.engines.openExports === 0;
      const node = victim === 'sender' ? n1 : n3;
      node.crash(kind);
      await world.run(node.start());
      expect(node.host.failed(GROUP)).toBeUndefined();
      await expectCaughtUp();
    }
  }
  expect(steps).toBeGreaterThan(20);
});

it('continues after the link was broken for 40 s, while the log is compacted', async () => {
  const { world, n3, sent, encodings, untilMidway, expectCaughtUp } = await setUp('outage');
  await untilMidway();
  world.network.isolate(n3.id, world.nodes);
  const sentBefore = sent.length;
  await world.put(fat(20, 'later'));
  await world.scheduler.runFor(40_000);
  world.network.heal();
  await expectCaughtUp(fat(20, 'later'));
  expect(encodings()).toEqual(['files']);
  expect(Math.min(...sent.slice(sentBefore).map(({ seq }) => seq))).toBeGreaterThan(4);
});

it('completes despite lost, duplicated and reordered frames', async () => {
  const { world, n3, encodings, expectCaughtUp } = await setUp('bad link');
  world.network.setFaults({ loss: 0.1, duplicate: 0.2, reorder: 0.2, reorderMs: 300, unordered: [Channel.Snapshot] });
  await world.run(n3.start());
  await expectCaughtUp();
  expect(new Set(encodings())).toEqual(new Set(['files']));
});

it.each(['the receiver stays down', 'leadership moves', 'the sender stops'])(
  'releases the checkpoint when %s',
  async (ending) => {
    const { world, n1, n3, untilMidway } = await setUp(ending);
    await untilMidway();
    expect(n1.engines.openExports).toBe(1);
    n3.crash();
    if (ending === 'leadership moves') n1.replica.transferLeader('n2');
    if (ending === 'the sender stops') await world.run(n1.host.close());
    else await world.scheduler.runFor(ending === 'leadership moves' ? 1_000 : 62_000);
    expect(n1.engines.openExports).toBe(0);
    await world.end();
  },
);

it("releases the checkpoint and sends rows when the sender's disk runs short", async () => {
  const { world, n1, encodings, untilMidway, expectCaughtUp } = await setUp('short');
  await untilMidway();
  n1.maySendFiles = false;
  await world.until(() => n1.engines.openExports === 0, 600);
  await expectCaughtUp();
  expect(encodings()).toEqual(['files', 'rows']);
});

it.each([
  ['exportFiles', ['rows']],
  ['importFiles', ['files', 'files', 'rows']],
] as const)('falls back to rows if %s keeps failing', async (method, expected) => {
  const { world, n3, encodings, expectCaughtUp } = await setUp(method);
  for (const { engines } of world.nodes) vi.spyOn(engines, method).mockRejectedValue(new Error('no space'));
  await world.run(n3.start());
  await expectCaughtUp();
  expect(encodings()).toEqual(expected);
});

it('sends rows if the files are mostly garbage', async () => {
  const { world, n1, n3, encodings, expectCaughtUp } = await setUp('garbage');
  const exportFiles = n1.engines.exportFiles.bind(n1.engines);
  n1.engines.exportFiles = async (...args) => ({ ...(await exportFiles(...args)), totalBytes: 2 ** 30 });
  await world.run(n3.start());
  await expectCaughtUp();
  expect(encodings()).toEqual(['rows']);
});

it('stops a sender whose file is corrupt, and gets the snapshot from the next leader', async () => {
  const { world, n1, n3 } = await setUp('corrupt');
  n1.engines.corruptBlock(n1.engines.names()[0]!, world.random, (key) => key.equals(registerKey('k50')));
  await world.run(n3.start());
  await world.until(() => n1.replica.corrupt);
  expect(n3.host.stats.snapshots.installed).toBe(0);
  await world.until(() => n3.chain.count === 101);
  await world.end();
});

it('keeps a sender whose file was damaged only on the receiver', async () => {
  const { world, n3, encodings, expectCaughtUp } = await setUp('receiver');
  n3.engines.checkRow = vi.fn().mockReturnValueOnce('bad checksum').mockReturnValue(null);
  await world.run(n3.start());
  await expectCaughtUp();
  expect(encodings()).toEqual(['files', 'files']);
});
