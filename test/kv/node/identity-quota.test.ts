import { afterAll, expect, it, vi } from 'vitest';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const disk = vi.hoisted(() => ({ errorCode: null as string | null }));

// Test files share modules, so later ones would otherwise get those that were loaded with the mock.
afterAll(() => vi.resetModules());

vi.mock('node:fs', async (original) => {
  const fs = await original<typeof import('node:fs')>();
  const fsyncSync = (fd: number): void => {
    if (disk.errorCode !== null) throw Object.assign(new Error(disk.errorCode), { code: disk.errorCode });
    fs.fsyncSync(fd);
  };
  return { ...fs, fsyncSync };
});

it('tolerates ENOSPC and EDQUOT, but not EIO, when saving peers', async () => {
  // Test files share a module cache, which may hold this module without the mock.
  vi.resetModules();
  const { openIdentity, savePeersUnlessDiskFull } = await import('../../../src/kv/node/identity.ts');
  const directory = temporaryDirectory();
  const identity = openIdentity(directory, 'n1');
  const peers = new Map([['n2', { address: 'h2:7101', incarnation: null }]]);
  const warnings: unknown[] = [];
  const save = () => savePeersUnlessDiskFull(directory, identity, peers, (error) => warnings.push(String(error)));
  for (const code of ['ENOSPC', 'EDQUOT']) {
    disk.errorCode = code;
    expect(save()).toBe(identity);
  }
  expect(warnings).toEqual(['Error: ENOSPC', 'Error: EDQUOT']);
  disk.errorCode = 'EIO';
  expect(save).toThrow('EIO');
  disk.errorCode = null;
  expect(save().peers).toEqual(peers);
  expect(openIdentity(directory, 'n1').peers).toEqual(peers);
});
