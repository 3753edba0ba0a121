/** Checks the layout of the built program. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

it('builds the worker that checks tables without the shared chunks, which are slow to load', () => {
  const script = readFileSync(new URL('../../dist/kv/lib/table-check-worker.js', import.meta.url), 'utf8');
  expect(script).toContain('serveTableChecks');
  expect(script).not.toContain('./chunk-');
});
