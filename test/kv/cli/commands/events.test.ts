/** `quorate events`. */
import { expect, it } from 'vitest';
import { json, runAgainst } from '../fake-node.ts';

it('lists events oldest first, escapes them, and warns about missing nodes', async () => {
  const events = [
    { time: 't2', level: 'warn', message: 'aborted', nodes: ['n1'], fields: { group: 's1', reason: 'bad \x1b[2J' } },
    { time: 't1', level: 'info', message: 's1 is led by n2', nodes: ['n1', 'n2'], fields: { leader: 'n2', term: '2' } },
  ];
  const { exit, rows, err } = await runAgainst(() => json(200, { events, missing_nodes: ['n3'] }), ['events']);
  expect(rows.slice(1, 3)).toEqual([
    ['t1', 'info', 'n1,n2', 's1 is led by n2 (term 2)'],
    ['t2', 'warn', 'n1', 'aborted (group s1, bad \\u001b[2J)'],
  ]);
  expect([exit, err]).toEqual([0, 'warning: no response from n3; events may be missing\n']);
});
