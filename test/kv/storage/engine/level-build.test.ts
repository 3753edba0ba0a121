/** The advice where the patched LevelDB cannot be built. */
import { expect, it } from 'vitest';
import { Child } from '../../../support/child.ts';
import { cleanEnvironment } from '../../cli/run-cli.ts';

const MODULE = new URL('../../../../src/kv/storage/engine/level-build.ts', import.meta.url);

it.each(['levelBuild', 'provideLevelBuild'])('%s does not advise compiling on Windows', async (name) => {
  const program = `
    import { ${name} } from '${MODULE}';
    Object.defineProperty(process, 'platform', { value: 'win32' });
    console.log((await ${name}()).reason);
  `;
  const env = cleanEnvironment({ QUORATE_LEVELDB: '' });
  const child = new Child(process.execPath, ['--input-type=module', '--eval', program], { env });
  expect([await child.exited, child.out]).toEqual([0, expect.stringContaining('; it exists only for Linux and macOS')]);
});
