import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { claimDirectory } from '../../../src/kv/chaos/report/directory.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

it('moves an earlier report aside, and leaves other files alone', () => {
  const out = temporaryDirectory();
  for (const name of ['events.json', 'history-bank.jsonl', 'n1.log', 'notes.txt']) writeFileSync(join(out, name), name);
  claimDirectory(out, () => undefined);
  const [kept = '', ...others] = readdirSync(out).sort();
  expect(others).toEqual(['notes.txt', 'running.pid']);
  expect(readdirSync(join(out, kept)).sort()).toEqual(['events.json', 'history-bank.jsonl', 'n1.log']);
  expect(readFileSync(join(out, kept, 'events.json'), 'utf8')).toBe('events.json');
});

it.each([
  ['running.pid', String(process.ppid), 'is in use'],
  ['cleanup.json', '{}', 'quorate chaos cleanup'],
])('refuses a directory with %s', (name, text, message) => {
  const out = temporaryDirectory();
  writeFileSync(join(out, name), text);
  expect(() => claimDirectory(out, () => undefined)).toThrow(message);
});
