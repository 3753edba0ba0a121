/** Opening the data directory of a drained node. */
import { existsSync, mkdirSync, mkdtempSync, renameSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { NodeConfig } from '../../../src/kv/config/config.ts';
import { openDataDir } from '../../../src/kv/node/data-dir.ts';
import { newIncarnation, saveIdentity } from '../../../src/kv/node/identity.ts';
import { saveFence } from '../../../src/kv/node/marker-files.ts';
import { quarantineFiles } from '../../../src/kv/node/quarantine.ts';

/** Returns a drained node's directory, whose log is still open. */
async function drainedDirectory() {
  const dataDir = mkdtempSync(join(tmpdir(), 'quorate-drained-'));
  onTestFinished(() => rmSync(dataDir, { recursive: true }));
  const config = { id: 'n4', dataDir, bootstrap: null, join: ['n1:7101'] } as unknown as NodeConfig;
  const open = () => openDataDir(config, () => {});
  const { identity, wal } = await open();
  const old = { ...identity, clusterId: 'c1' };
  saveIdentity(dataDir, old);
  mkdirSync(join(dataDir, 'state/g1-1'), { recursive: true });
  saveFence(dataDir, old.incarnation, 'drained');
  return { dataDir, open, old, wal };
}

it.each([0, 1, 2, 3])('becomes a new incarnation after a crash that followed %d steps of the reset', async (done) => {
  const { dataDir, open, old, wal } = await drainedDirectory();
  await wal.close();
  const quarantine = join(dataDir, 'quarantine', old.incarnation);
  mkdirSync(quarantine, { recursive: true });
  for (const name of ['state', 'log'].slice(0, done)) renameSync(join(dataDir, name), join(quarantine, name));
  if (done === 3) saveIdentity(dataDir, { ...old, incarnation: newIncarnation() });
  const first = await open();
  await first.wal.close();
  expect(first.identity.incarnation).not.toBe(old.incarnation);
  expect([dataDir, quarantine].map((dir) => existsSync(join(dir, 'state/g1-1')))).toEqual([false, true]);
  const second = await open();
  await second.wal.close();
  expect(second.identity).toEqual({ ...first.identity, clusterId: 'c1' });
});

it('does not resume an incarnation whose files were partly quarantined, even if its log opens', async () => {
  const { dataDir, open, old, wal } = await drainedDirectory();
  await wal.close();
  rmSync(join(dataDir, `drained-${old.incarnation}`));
  const obstacle = join(dataDir, 'quarantine', old.incarnation, 'log/0000000001.wal');
  mkdirSync(obstacle, { recursive: true });
  expect(() => quarantineFiles(dataDir, old, false)).toThrow('EISDIR');
  rmSync(obstacle, { recursive: true });
  const opened = await open();
  await opened.wal.close();
  expect(opened.identity.incarnation).not.toBe(old.incarnation);
});

it.each(['log', 'state'])('changes nothing while %s is a link to a missing directory', async (part) => {
  const { dataDir, open, wal } = await drainedDirectory();
  await wal.close();
  rmSync(join(dataDir, part), { recursive: true });
  symlinkSync(join(dataDir, 'unmounted'), join(dataDir, part));
  await expect(open()).rejects.toThrow('mount its volume');
  expect(existsSync(join(dataDir, 'quarantine'))).toBe(false);
});

it('changes nothing while the drained node is still running', async () => {
  const { dataDir, open, wal } = await drainedDirectory();
  await expect(open()).rejects.toThrow(/in use/);
  await wal.close();
  expect(existsSync(join(dataDir, 'quarantine'))).toBe(false);
});
