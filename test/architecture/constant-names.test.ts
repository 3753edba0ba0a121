/** Enforces the form of constants that CONTRIBUTING.md asks for. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';

const ROOT = join(import.meta.dirname, '../..');
const MISNAMED = /\bconst (?!MAX_|MIN_)[A-Z\d_]+_(MAX|MIN)(_\w+)?\b/g;

it.each(['src', 'test', 'deploy'])('puts MAX and MIN first in the constants of %s', (top) => {
  const files = readdirSync(join(ROOT, top), { recursive: true }).map((name) => join(ROOT, top, String(name)));
  const sources = files.filter((file) => /\.m?tsx?$/.test(file));
  expect(sources.flatMap((file) => readFileSync(file, 'utf8').match(MISNAMED) ?? [])).toEqual([]);
});
