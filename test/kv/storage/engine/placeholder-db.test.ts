import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { countOpenFiles } from '../../../../src/kv/config/resources/process-limits.js';
import * as firstCopy from '../../../../src/kv/storage/engine/placeholder-db.js';

it.skipIf(process.platform !== 'linux')('keeps few files open when a process loads the module twice', async () => {
  const fallback = join(tmpdir(), 'placeholder-');
  const first = await firstCopy.openPlaceholder(fallback);
  const specifier = '../../../../src/kv/storage/engine/placeholder-db.ts?second';
  const secondCopy: typeof firstCopy = await import(specifier);
  const before = countOpenFiles();
  const second = await secondCopy.openPlaceholder(fallback);
  expect(second).not.toBe(first);
  onTestFinished(() => second.db.close());
  expect(countOpenFiles() - before).toBeLessThan(10);
});
