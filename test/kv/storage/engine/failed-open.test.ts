/** Tests a directory sync that fails after LevelDB has opened, as when file descriptors run out. */
import { afterEach, expect, it, vi } from 'vitest';
import type * as FileSystem from '../../../../src/file-system.ts';
import { EngineSandbox } from './level-image.ts';

const handles = vi.hoisted(() => ({ gone: false }));

vi.mock('../../../../src/file-system.ts', async (original) => {
  const actual = await original<typeof FileSystem>();
  return {
    ...actual,
    syncDirectory: (path: string) =>
      handles.gone ? Promise.reject(new Error('EMFILE: too many open files')) : actual.syncDirectory(path),
  };
});

const sandbox = new EngineSandbox();
afterEach(() => sandbox.remove());

it('closes the database after a failed open and can open it later', async () => {
  // Test files share modules, so this one may already be loaded without the mock.
  vi.resetModules();
  const { openLevelEngines } = await import('../../../../src/kv/storage/engine/index.ts');
  const engines = await openLevelEngines({ directory: sandbox.root });
  handles.gone = true;
  await expect(engines.open('e')).rejects.toThrow('EMFILE');
  handles.gone = false;
  const engine = await engines.open('e');
  await engine.close();
});
