/** The progress of long commands on many keys, without a terminal. */
import { afterEach, expect, test, vi } from 'vitest';
import { json, runAgainst } from '../fake-node.ts';

afterEach(() => vi.useRealTimers());

const item = {
  key: 'k',
  key_encoding: 'utf8',
  value: 'v',
  encoding: 'utf8',
  revision: '1',
  version: 1,
  content_type: '',
};

test.each([
  ['list --count', 'counted', { count: 2 }],
  ['del --prefix p', 'deleted', { deleted: 2 }],
  ['export', 'exported', { items: [item, item] }],
])('%s reports progress only if it takes long, and only on stderr', async (line, verb, body) => {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
  const run = (requestMs: number) =>
    runAgainst((_, index) => {
      vi.advanceTimersByTime(requestMs);
      return json(200, index < 2 ? { ...body, cursor: 'c', more: true } : body);
    }, line.split(' '));
  const quick = await run(100);
  expect(quick).toMatchObject({ exit: 0, err: '' });
  expect(await run(5_000)).toMatchObject({ out: quick.out, err: `2 keys ${verb} so far\n4 keys ${verb} so far\n` });
});

test.each(['lock_held', 'log_protected'])('del --prefix prints its count before it fails with %s', async (code) => {
  const problem = { type: '', title: '', status: 409, code, detail: 'some keys remain', retryable: false };
  const run = await runAgainst(
    (_, index) => (index < 2 ? json(200, { deleted: 2, more: true }) : json(409, problem)),
    ['del', '--prefix', 'p'],
  );
  expect(run).toMatchObject({ exit: 1, out: 'deleted 4 keys\n', err: expect.stringContaining('some keys remain') });
});
