import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { expect, it, onTestFinished } from 'vitest';
import { FakeClocks, findFaketime } from '../../../src/kv/chaos/testbed/fake-clocks.ts';

it('leaves the offset file that a node has opened intact when the clock is set', () => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-clocks-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const clocks = new FakeClocks('libfaketime.so.1', directory);
  const path = clocks.launch('n1').environment!['FAKETIME_TIMESTAMP_FILE']!;
  const opened = openSync(path, 'r');
  onTestFinished(() => closeSync(opened));

  clocks.set('n1', -3_600);

  // If the open file has changed, it was rewritten in place, and a node could have read it empty or in part.
  expect(readFileSync(opened, 'utf8')).toBe('+0\n');
  expect(readFileSync(path, 'utf8')).toBe('-3600\n');
});

it('does not accept a file that the loader would skip', () => {
  expect(findFaketime({ QUORATE_CHAOS_FAKETIME: fileURLToPath(import.meta.url) })).toBeNull();
});
