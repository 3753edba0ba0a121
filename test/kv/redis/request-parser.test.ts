import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { encodeCommand } from '../../../src/kv/chaos/support/resp-client.ts';
import { parserLimits, type Request, RequestParser } from '../../../src/kv/redis/protocol/request-parser.ts';

function parse(chunks: readonly string[], requestBytes = 1_000_000): Request[] {
  const parser = new RequestParser();
  parser.limits = parserLimits(requestBytes);
  const requests: Request[] = [];
  for (const chunk of chunks) {
    parser.push(Buffer.from(chunk, 'latin1'));
    for (let request = parser.next(); request !== null; request = parser.next()) requests.push(request);
  }
  return requests;
}

const bytes = fc.string({ unit: fc.constantFrom('a', '\r', '\n', '$', '*', '\0', '\xff'), maxLength: 12 });
const slices = (text: string, size: number): string[] => text.match(new RegExp(`[^]{1,${size}}`, 'g')) ?? [];

it('parses binary arguments wherever the input is cut', async () => {
  const commands = fc.array(fc.array(bytes, { minLength: 1 }));
  await fc.assert(
    fc.property(commands, fc.integer({ min: 1, max: 20 }), (sent, size) => {
      expect(parse(slices(sent.map(encodeCommand).join(''), size))).toEqual(sent);
    }),
  );
});

it.each([1, 7, 1_000])('rejects an oversized request once, and goes on after it, in chunks of %i bytes', (size) => {
  const input = encodeCommand(['set', 'k', '*1\r\n$4\r\nquit\r\n'.repeat(20), 'nx']) + encodeCommand(['ping']);
  expect(parse(slices(input, size), 200)).toEqual([expect.objectContaining({ code: 'value_too_large' }), ['ping']]);
});

it('parses inline commands, and skips empty requests', () => {
  const input = '\r\n*0\r\n*-1\r\n  set "a\\x41\\n b" \'c\\\'\\d\'  ""\r\nping\n';
  expect(parse(slices(input, 3))).toEqual([['set', 'aA\n b', "c'\\d", ''], ['ping']]);
});

it('joins the quoted and unquoted parts of an inline argument', () => {
  expect(parse([`\vecho "a"b'c d'"e" \f'f\\'\r\n`])).toEqual([['echo', 'abc de', 'f\\']]);
});

it.each([
  ['*x\r\n', 'invalid multibulk length'],
  ['*20000000\r\n', 'the limit is 16777216 arguments'],
  ['*1\r\n+ok\r\n', "expected '$', got '+'"],
  ['*1\r\n$-1\r\n', 'invalid bulk length'],
  ['*1\r\n$-0\r\n', 'invalid bulk length'],
  ['*1\r\n$20000000\r\n', 'the limit is 16777216 bytes'],
  ['*1\r\n$2000000000\r\n', /invalid bulk length$/],
  ['*1\r\n$1\r\nab\r\n', 'invalid CRLF'],
  ['get "a\r\n', 'unbalanced quotes'],
  ['x'.repeat(70_000), 'too big inline request'],
])('rejects malformed input %#', (input, problem) => {
  expect(() => parse([input])).toThrow(problem);
});
