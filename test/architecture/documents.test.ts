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

/** Returns the anchors that GitHub gives a document's headings. */
function anchorsOf(file: string): string[] {
  const prose = readFileSync(join(ROOT, file), 'utf8').replaceAll(/^```.*?^```/gms, '');
  return (prose.match(/(?<=^#+ ).*/gm) ?? []).map((heading) =>
    heading
      .toLowerCase()
      .replaceAll(/[^\p{L}\d _-]/gu, '')
      .replaceAll(' ', '-'),
  );
}

it('has every heading that a link points to', () => {
  const links = files
    .filter((file) => file.endsWith('.md'))
    .flatMap((file) =>
      [...readFileSync(join(ROOT, file), 'utf8').matchAll(/\]\(([\w./-]+\.md)?#([^)]+)\)/g)].map(
        ([, path, anchor]) => ({
          file,
          target: path === undefined ? file : join(dirname(file), path),
          anchor: anchor!,
        }),
      ),
    );
  expect(links).not.toEqual([]);
  expect(links.filter(({ target, anchor }) => !anchorsOf(target).includes(anchor))).toEqual([]);
});
