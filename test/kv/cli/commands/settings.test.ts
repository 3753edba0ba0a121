/** `quorate settings`. */
import { describe, expect, test } from 'vitest';
import { json, problem, runAgainst, summarize } from '../fake-node.ts';

const HEAD = ['SETTING', 'VALUE', 'DESCRIPTION'];
const OFF = ['rebuild-after', 'off', 'replicas of a down node are not rebuilt automatically'];
const ON = ['rebuild-after', '10m', 'replicas are rebuilt elsewhere after their node is down for 10m'];

describe('settings', () => {
  test('shows the settings', async () => {
    const off = await runAgainst(() => json(200, { rebuild_after: null }), ['settings']);
    expect([off.exit, off.rows.slice(0, 2), summarize(off.requests)]).toEqual([
      0,
      [HEAD, OFF],
      ['GET /v1/admin/settings'],
    ]);
    const on = await runAgainst(() => json(200, { rebuild_after: '10m' }), ['settings', '-o', 'json']);
    expect(JSON.parse(on.out)).toEqual({ rebuild_after: '10m' });
  });

  test('changes a setting', async () => {
    const on = await runAgainst(() => json(200, { rebuild_after: '10m' }), ['settings', 'rebuild-after=10m']);
    expect([on.exit, on.rows.slice(0, 2)]).toEqual([0, [HEAD, ON]]);
    expect(summarize(on.requests)).toEqual(['PUT /v1/admin/settings {"rebuild_after":"10m"}']);
    const off = await runAgainst(() => json(200, { rebuild_after: null }), ['settings', 'rebuild-after=off']);
    expect([off.exit, off.rows.slice(0, 2)]).toEqual([0, [HEAD, OFF]]);
    expect(summarize(off.requests)).toEqual(['PUT /v1/admin/settings {"rebuild_after":null}']);
  });

  test.each([
    ['a/,b=c', ['a/', 'b=c']],
    ['off', []],
    ['["","a,b","off"]', ['', 'a,b', 'off']],
  ])('sets audit-writes=%s, and prints it in the same form', async (text, prefixes) => {
    const body = { audit_writes: prefixes };
    const view = { rebuild_after: null, ...body };
    const { requests, rows } = await runAgainst(() => json(200, view), ['settings', `audit-writes=${text}`]);
    expect(summarize(requests)).toEqual([`PUT /v1/admin/settings ${JSON.stringify(body)}`]);
    expect(rows.find(([name]) => name === 'audit-writes')![1]).toBe(text);
  });

  test.each(['', 'a,', 'a, b', '[1]', '[a'])('rejects audit-writes=%s', async (text) => {
    const { exit, requests } = await runAgainst(() => null, ['settings', `audit-writes=${text}`]);
    expect([exit, requests]).toEqual([2, []]);
  });

  test('retries after a lost response', async () => {
    const { exit, requests } = await runAgainst(
      (_, index) => (index === 0 ? null : json(200, { rebuild_after: '10m' })),
      ['settings', 'rebuild-after=10m'],
    );
    expect([exit, requests.length]).toEqual([0, 2]);
  });

  test('exits with 2 when the server rejects the value', async () => {
    const { exit, out, err } = await runAgainst(
      () => problem(400, 'invalid_body', 'rebuild_after: must be null, or a duration like "10m", from 1s to 36500d'),
      ['settings', 'rebuild-after=1ms'],
    );
    expect([exit, out, err]).toEqual([
      2,
      '',
      `quorate: rebuild-after: must be null, or a duration like "10m", from 1s to 36500d (see 'quorate --help')\n`,
    ]);
  });
});
