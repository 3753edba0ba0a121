/** JSON bodies that are chosen to cost as much as possible to parse and validate. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { exceededJsonLimit } from '../../../../../src/kv/api/limits/json-shape.ts';
import { SeededRandom } from '../../../../../src/seeded-random.ts';
import { ApiFixture } from '../api-fixture.ts';

let api: ApiFixture;
beforeEach(async () => {
  api = await new ApiFixture().start();
});
afterEach(() => {
  vi.restoreAllMocks();
  return api.stop();
});

const repeat = (count: number, item: (i: number) => string): string =>
  Array.from({ length: count }, (_, i) => item(i)).join();
const send = (line: string, body: string) => api.call(...(line.split(' ') as [string, string]), { body });

it.each([
  [
    'unknown fields',
    'POST /v1/txn',
    () => `{${repeat(420_000, (i) => `"${i.toString(36)}":0`)}}`,
    'more than 1024 fields',
  ],
  ['duplicate fields', 'POST /v1/kv/a?op=incr', () => `{${repeat(500_000, () => '"a":0')}}`, 'more than 1024 fields'],
  ['empty objects', 'POST /v1/batch', () => `{"ops":[${repeat(1_000_000, () => '{}')}]}`, 'more than 16384'],
  ['a huge name', 'POST /v1/batch', () => `{"${'a'.repeat(1_000_000)}" :0}`, 'field name of more than'],
  ['deep nesting', 'POST /v1/admin/reshard', () => `${'['.repeat(30_000)}${']'.repeat(30_000)}`, 'nested'],
  ['empty arrays', 'PUT /v1/admin/access', () => `{"roles":[${repeat(1_000_000, () => '[]')}]}`, 'more than 500000'],
])('rejects %s at %s without parsing them', { tags: 'slow' }, async (_, line, build, detail) => {
  const parse = vi.spyOn(JSON, 'parse');
  const reply = await send(line, build());
  expect(parse.mock.calls.filter(([text]) => text.length > 50_000)).toEqual([]);
  expect(reply.json()).toMatchObject({ status: 400, code: 'invalid_body', detail: expect.stringContaining(detail) });
});

it.each([
  ['POST /v1/batch', `{"ops":[{"op":"get","key":"a"},${repeat(999, () => '{"op":"get"}')}]}`, 'ops[1].key: is missing'],
  [
    'PUT /v1/admin/access',
    `{"tokens":[],"roles":[${repeat(500, () => `{"name":"r","grants":[${repeat(256, () => '{"access":"read"}')}]}`)}]}`,
    'roles[0].grants[0].prefix: is missing',
  ],
])('validates %s only up to the first invalid element', async (line, body, detail) => {
  expect((await send(line, body)).json()).toMatchObject({ status: 400, detail });
});

it('accepts a batch with the most fields that are valid', async () => {
  const fields = {
    op: 'put',
    key_encoding: 'utf8',
    value: '[{,:"\\',
    encoding: 'utf8',
    content_type: 'a/b',
    ttl: '1s',
  };
  const ops = Array.from({ length: 1_000 }, (_, i) => ({
    ...fields,
    key: `${i}`,
    if_match: '*',
    idempotency_key: 'k',
  }));
  expect((await send('POST /v1/batch', JSON.stringify({ ops }))).status).toBe(200);
});

it('counts nothing within strings, whatever their escapes and lengths', () => {
  const random = new SeededRandom(1);
  const piece = (): string =>
    '"\\,[{:x'[Math.floor(random.next() * 7)]!.repeat(1 + Math.floor(random.next() ** 4 * 200));
  for (let i = 0; i < 2_000; i++) {
    const strings = Array.from({ length: 5 }, () => Array.from({ length: i % 9 }, piece).join(''));
    const text = Buffer.from(JSON.stringify(strings));
    expect([exceededJsonLimit(text, 5), exceededJsonLimit(text, 4) === null]).toEqual([null, false]);
  }
});
