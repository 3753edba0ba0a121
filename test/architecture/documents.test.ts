/** Checks that code and documentation refer only to files, headings and names that exist. */
import { existsSync, readdirSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, it } from 'vitest';
import root from '../../package.json' with { type: 'json' };
import { pathsBelow, readRepositoryFile as read } from '../support/repository.ts';

const ROOT = join(import.meta.dirname, '../..');
const files = [...readdirSync(ROOT), ...['src', 'test', 'deploy', 'docs', 'examples', 'clients'].flatMap(pathsBelow)];
const exists = (...path: string[]): boolean => existsSync(join(ROOT, ...path));
const words = new Set(files.filter((file) => /\.tsx?$/.test(file)).flatMap((file) => read(file).match(/\w+/g)));

it.each<[what: string, within: RegExp, pattern: RegExp, isValid: (name: string, file: string) => boolean]>([
  ['document that code cites', /\.(tsx?|pml|yaml|go|py|sh|service|timer)$/, /[\w/-]+\.md\b/g, (path) => exists(path)],
  ['link target', /\.md$/, /(?<=\]\()[\w./-]+(?=[#)])/g, (path, file) => exists(dirname(file), path)],
  ['full path that a page names', /\.md$/, /(?<=`)(src|test|deploy|docs)\/[\w./-]+(?=`)/g, (path) => exists(path)],
  [
    'source file that a page names by the end of its path',
    /\.md$/,
    /(?<=`)\w[\w./-]*\.tsx?(?=`)/g,
    (path) => files.some((file) => `/${file}`.endsWith(`/${path}`)),
  ],
  [
    'mixed-case identifier that a design page names',
    /^docs\/(design\/|architecture|glossary)/,
    /(?<=`(\w+\.)?)[A-Za-z][a-z]+[A-Z]\w*/g,
    (name) => words.has(name) || name === 'AsyncLocalStorage',
  ],
  [
    'heading that a link points to',
    /\.md$/,
    /(?<=\]\()([\w./-]+\.md)?#[^)]+/g,
    (link, file) => {
      const [path, anchor] = link.split('#');
      return anchorsOf(path ? join(dirname(file), path) : file).includes(anchor!);
    },
  ],
])('has every %s', (_what, within, pattern, isValid) => {
  const references = files
    .filter((file) => within.test(file))
    .flatMap((file) => (read(file).match(pattern) ?? []).map((name) => ({ file, name })));
  expect(references).not.toEqual([]);
  expect(references.filter(({ file, name }) => !isValid(name, file))).toEqual([]);
});

const pages = files.filter((file) => /^docs\/.*\.md$/.test(file) && file !== 'docs/README.md');

it('has every path in the first column of a table headed "Path in `folder`"', () => {
  const tables = pages.flatMap((page) => [...read(page).matchAll(/^\| \w+ in `([\w/]+)` .*\n((?:\|.*\n)+)/gm)]);
  const paths = tables.flatMap(([, folder, rows]) =>
    (rows!.match(/(?<=^\|[^|\n]*`)(?!src\/)[\w./-]+(?=`)/gm) ?? []).map((path) => join(folder!, path)),
  );
  expect(paths).not.toEqual([]);
  expect(paths.filter((path) => !exists(path))).toEqual([]);
});

it('lists every page in the index', () => {
  const index = read('docs/README.md');
  expect(pages.filter((page) => !index.includes(`](${page.replace('docs/', '')})`))).toEqual([]);
});

it('names earlier releases only in the changelog and on the page about upgrades', () => {
  const current = root.version.split('.', 2).join('.');
  const offenders = files
    .filter((file) => file.endsWith('.md') && !/^(CHANGELOG|docs\/operators\/upgrading|test\/fixtures)/.test(file))
    .flatMap((file) => (read(file).match(/(?<![\d.])0\.[1-9]\.\d(?!\.?\d)/g) ?? []).map((name) => ({ file, name })))
    .filter(({ name }) => !name.startsWith(`${current}.`));
  expect(offenders).toEqual([]);
});

// An interactive zsh passes a comment to the command as arguments, and rejects a pattern that matches no file.
it('has shell blocks that can be pasted into zsh: no comments, and no unquoted ? or [', () => {
  const quoted = /<<'?(\w+)'?\n.*?^ *\1$|'[^']*'|"[^"]*"|\$[?#]|\[+ /gms;
  const offenders = files
    .filter((file) => file.endsWith('.md') && !read(file).includes('Run every command in Bash'))
    .flatMap((file) =>
      Array.from(read(file).matchAll(/```(?:ba)?sh\n(.*?)```/gs), ([, block]) => block!.replace(quoted, '…'))
        .flatMap((block) => block.match(/.*(^#| #|[?[]).*/gm) ?? [])
        .map((line) => `${file}: ${line}`),
    );
  expect(offenders).toEqual([]);
});

/** Returns the anchors that GitHub gives a document's headings. */
function anchorsOf(file: string): string[] {
  const prose = read(file).replaceAll(/^```.*?^```/gms, '');
  return (prose.match(/(?<=^#+ ).*/gm) ?? []).map((heading) =>
    heading
      .toLowerCase()
      .replaceAll(/[^\p{L}\d _-]/gu, '')
      .replaceAll(' ', '-'),
  );
}
