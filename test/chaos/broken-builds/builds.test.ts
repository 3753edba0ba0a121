import { transformSync } from 'esbuild';
import { describe, expect, it } from 'vitest';
import { BROKEN_BUILDS } from './builds.ts';
import { editedFiles } from './install.ts';

describe('the broken builds', () => {
  it.each(BROKEN_BUILDS)('$name matches the source and has valid syntax', (build) => {
    const files = editedFiles(build);
    expect(files.size).toBeGreaterThan(0);
    for (const [sourcefile, contents] of files) transformSync(contents, { loader: 'ts', sourcefile });
  });
});
