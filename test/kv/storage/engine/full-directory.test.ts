/** Tests removing an engine when the disk is too full for another directory entry. */
import { readdirSync } from 'node:fs';
import type * as FsPromises from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { afterAll, afterEach, expect, it, vi } from 'vitest';
import { EngineSandbox } from './level-image.ts';

const full = vi.hoisted(() => ({ directory: '', newDirectory: '' }));

// Test files share modules, so later ones would otherwise get those that were loaded with the mock.
afterAll(() => vi.resetModules());

vi.mock('node:fs/promises', async (original) => {
  const fs = await original<typeof FsPromises>();
  const noSpace = (call: string) =>
    Promise.reject(Object.assign(new Error(`ENOSPC: no space left on device, ${call}`), { code: 'ENOSPC' }));
  return {
    ...fs,
    rename: (from: string, to: string) => (dirname(to) === full.directory ? noSpace('rename') : fs.rename(from, to)),
    mkdir: (path: string, options?: { recursive: boolean }) =>
      path === full.newDirectory ? noSpace('mkdir') : fs.mkdir(path, options),
  };
});

const sandbox = new EngineSandbox();
afterEach(() => {
  full.directory = full.newDirectory = '';
  sandbox.remove();
});

it('removes an engine when its parent directory cannot grow', async () => {
  // Test files share modules, so this one may already be loaded without the mock.
  vi.resetModules();
  const { openLevelEngines } = await import('../../../../src/kv/storage/engine/index.ts');
  const engines = await openLevelEngines({ directory: sandbox.root });
  const engine = await engines.open('e');
  await engine.close();
  full.directory = sandbox.root;
  await engines.remove('e');
  expect(await engines.list()).toEqual([]);
});

it('opens and removes an engine when the trash directory cannot be created', async () => {
  vi.resetModules();
  const { openLevelEngines } = await import('../../../../src/kv/storage/engine/index.ts');
  full.newDirectory = join(sandbox.root, '.trash');
  const engines = await openLevelEngines({ directory: sandbox.root });
  const engine = await engines.open('e');
  await engine.close();
  await engines.remove('e');
  expect(readdirSync(sandbox.root)).toEqual([]);
});
