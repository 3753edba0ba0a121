/** Checks that code and documentation refer only to files that are in the repository. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, it } from 'vitest';

const ROOT = join(import.meta.dirname, '../..');
const files = [
  ...readdirSync(ROOT),
  ...['src', 'test', 'deploy', 'docs'].flatMap((top) =>
    readdirSync(join(ROOT, top), { recursive: true }).map((name) => `${top}/${name}`),
  ),
];

it.each([
  { what: 'document that code cites', within: /\.(tsx?|pml|yaml)$/, pattern: /[\w/-]+\.md\b/g, relative: false },
  { what: 'link target', within: /\.md$/, pattern: /(?<=\]\()[\w./-]+(?=[#)])/g, relative: true },
  {
    what: 'path that a document names',
    within: /\.md$/,
    pattern: /(?<=`)(src|test|deploy)\/[\w./-]+(?=`)/g,
    relative: false,
  },
])('has every $what', ({ within, pattern, relative }) => {
  const references = files
    .filter((file) => within.test(file))
    .flatMap((file) => (readFileSync(join(ROOT, file), 'utf8').match(pattern) ?? []).map((path) => ({ file, path })));
  expect(references).not.toEqual([]);
  expect(references.filter(({ file, path }) => !existsSync(join(ROOT, relative ? dirname(file) : '', path)))).toEqual(
    [],
  );
});
