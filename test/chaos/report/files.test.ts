/** Tests cleanup of the report directory. */
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { removePreviousReport } from './files.js';

it('removes the previous report and keeps other files', () => {
  const out = mkdtempSync(join(tmpdir(), 'quorate-chaos-files-'));
  const earlier = ['timeline.html', 'events.json', 'history-bank.jsonl', 'history-list-scans.jsonl', 'n4.log'];
  for (const name of [...earlier, 'notes.txt']) writeFileSync(join(out, name), '');
  removePreviousReport(out);
  expect(readdirSync(out)).toEqual(['notes.txt']);
  rmSync(out, { recursive: true });
});
