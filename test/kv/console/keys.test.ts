/** The console's handling of keys and values: escaping, folder listings, formats and grants. */

import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { ListedKey, ListOptions } from '../../../src/kv/client/index.ts';
import { type PageOptions, QuorateError } from '../../../src/kv/client/index.ts';
import { allows, grantedPrefixes } from '../../../src/kv/console/keys/grants.ts';
import { listFolder } from '../../../src/kv/console/keys/listing.ts';
import { formatJson, fromDraft, hexDump, toDraft } from '../../../src/kv/console/keys/value-formats.ts';
import { keyText, parseKey } from '../../../src/kv/console/lib/key-text.ts';

const anyBytes = fc.oneof(
  fc.uint8Array().map((bytes) => Buffer.from(bytes)),
  fc
    .string({ unit: fc.constantFrom('\\', '\\x41', '\ufeff', '\r\n', 'é', '😀', ' ') })
    .map((text) => Buffer.from(text)),
);

describe('key text', () => {
  it('round-trips any bytes', async () => {
    await fc.assert(fc.property(anyBytes, (key) => parseKey(keyText(key)).equals(key)));
  });

  it('reveals characters that would disguise a key', () => {
    expect(keyText(Buffer.from('é\u202e\n'))).toBe('é\\xe2\\x80\\xae\\x0a');
  });

  it.each([
    ['a b c', 'a b c'],
    [' a ', '\\x20a\\x20'],
    ['a  b', 'a\\x20\\x20b'],
    ['a\tb', 'a\\x09b'],
    ['a\u00a0b', 'a\\xc2\\xa0b'],
    ['a\u3000b', 'a\\xe3\\x80\\x80b'],
    ['a\u200bb', 'a\\xe2\\x80\\x8bb'],
    ['a\u3164', 'a\\xe3\\x85\\xa4'],
    ['a\ufe0f', 'a\\xef\\xb8\\x8f'],
    ['a\u2800', 'a\\xe2\\xa0\\x80'],
  ])('leaves only single spaces between words blank: %j', (key, text) => {
    expect(keyText(Buffer.from(key))).toBe(text);
  });

  it('reveals the spaces of a key that is not UTF-8', () => {
    expect(keyText(Buffer.from('\xff  a ', 'latin1'))).toBe('\\xff\\x20\\x20a\\x20');
  });
});

describe('values', () => {
  const indented = (json: string) =>
    formatJson(json)
      .map(({ text }) => text)
      .join('');

  it('survive a text area, which normalizes line ends', async () => {
    const survives = (value: Buffer) => {
      const draft = toDraft(value, 'Text');
      return fromDraft({ ...draft, text: draft.text.replace(/\r\n?/g, '\n') }).equals(value);
    };
    await fc.assert(fc.property(anyBytes, survives));
  });

  it.each(['a', '0g'])('are rejected as hex %s', (text) => {
    expect(() => fromDraft({ encoding: 'Hex', text })).toThrow('pairs of hex digits');
  });

  it('are indented like JSON.stringify', async () => {
    await fc.assert(
      fc.property(fc.jsonValue(), (json) => indented(JSON.stringify(json)) === JSON.stringify(json, null, 2)),
    );
  });

  it('keep large numbers and the order of members', () => {
    expect(indented('{"2":9007199254740993,"1":1.0}')).toBe('{\n  "2": 9007199254740993,\n  "1": 1.0\n}');
  });

  it('are dumped as offset, hex and ASCII', () => {
    expect(hexDump(Buffer.from('0123456789abcdefA\0')).split('\n')[1]).toMatch(/^00000010 {2}41 00 +A\.$/);
  });
});

describe('a folder listing', () => {
  const numbered = (prefix: string, count: number) => Array.from({ length: count }, (_, i) => `${prefix}${1000 + i}`);

  async function browse(keys: string[], prefix: string, reverse = false, { maxPage = 1_000, hasFolders = true } = {}) {
    const result = { paths: [] as string[], pages: 0, requests: 0 };
    async function listPage({
      start = '',
      end = '~',
      pageSize = 0,
      delimiter,
      cursor,
    }: ListOptions & PageOptions = {}) {
      if (delimiter && !hasFolders)
        throw new QuorateError({ code: 'upgrade_required', status: 409, detail: 'level 5' });
      result.requests++;
      const rest = keys.filter((key) => key.startsWith(prefix) && key >= String(start) && key < String(end)).sort();
      if (reverse) rest.reverse();
      const folderOf = (key: string) => (delimiter ? key.slice(0, key.indexOf('/', prefix.length) + 1) : '');
      const all = [...new Set(rest.map((key) => folderOf(key) || key))];
      const [from, to] = [Number(cursor ?? 0), Number(cursor ?? 0) + Math.min(pageSize, maxPage)];
      const page = all.slice(from, to);
      return {
        items: page.filter((name) => !folderOf(name)).map((key) => ({ key: Buffer.from(key) }) as ListedKey),
        prefixes: page.filter(folderOf).map((name) => Buffer.from(name)),
        cursor: to < all.length ? String(to) : null,
      };
    }
    for (let start: Buffer | null | undefined; start !== null; result.pages++) {
      const { entries, next } = await listFolder({ listPage }, { prefix: Buffer.from(prefix), start, reverse });
      result.paths.push(...entries.map(({ path }) => String(path)));
      start = next;
    }
    return result;
  }

  it('skips the contents of a large folder', async () => {
    const keys = ['a/', 'a/b', ...numbered('a/b/', 5_000), 'a/b0', 'z'];
    expect(await browse(keys, 'a/')).toEqual({ paths: ['a/', 'a/b', 'a/b/', 'a/b0'], pages: 1, requests: 1 });
  });

  it('has the same entries in descending order', async () => {
    const folders = numbered('a/f', 20).flatMap((name) => [name, ...numbered(`${name}/`, 120)]);
    const keys = ['a/', ...folders, ...numbered('a/k', 160), 'z'];
    expect((await browse(keys, 'a/', true)).paths).toEqual((await browse(keys, 'a/')).paths.reverse());
  });

  it('pages through plain keys', async () => {
    expect(await browse(numbered('k', 250), '')).toMatchObject({ paths: numbered('k', 250), pages: 3 });
  });

  it('bounds the requests of a page and lists each entry once, if the pages of the node are short', async () => {
    const names = numbered('f', 20);
    const keys = names.flatMap((name) => [...numbered(`${name}/`, 100), `${name}x`]);
    expect(await browse(keys, '', false, { maxPage: 7 })).toMatchObject({
      paths: names.flatMap((name) => [`${name}/`, `${name}x`]),
      pages: 2,
    });
  });

  it.each([false, true])('is a flat list before the upgrade is finalized (reverse: %s)', async (reverse) => {
    const keys = numbered('a/f', 110).flatMap((name) => [`${name}/`, `${name}/k`]);
    const { paths } = await browse(keys, 'a/', reverse, { hasFolders: false });
    expect(paths).toEqual(reverse ? keys.toReversed() : keys);
  });
});

describe('grants', () => {
  const grants = [
    { prefix: 'b/', access: 'read' },
    { prefix: 'a/own/', access: 'readwrite' },
    { prefix: 'a/', access: 'read' },
    { prefix: '{log}', access: 'append' },
  ] as const;

  it.each([
    ['read', 'a/x', true],
    ['read', 'a', false],
    ['read', '{log}', false],
    ['readwrite', 'a/x', false],
    ['readwrite', 'a/own/x', true],
  ] as const)('allow %s on %s: %s', (access, key, expected) => {
    expect(allows(grants, access, Buffer.from(key))).toBe(expected);
  });

  it('offer their outermost prefixes as folders', () => {
    expect(grantedPrefixes(grants, Buffer.alloc(0)).map(String)).toEqual(['a/', 'b/']);
  });
});
