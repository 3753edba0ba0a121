import { pino } from 'pino';
import { expect, it } from 'vitest';
import { Joiner, type JoinerOptions } from '../../../src/kv/peers/joiner.js';

it('a line about a node that cannot join is still of the node that writes it', async () => {
  const lines: string[] = [];
  const log = pino({ base: { node: 'n1' } }, { write: (line: string) => lines.push(line) });
  const refusal = { kind: 'result', result: { kind: 'refused', reason: 'n4 has left' } };
  const joiner = new Joiner({
    addresses: [],
    controller: { propose: () => Promise.resolve(refusal) },
    event: (level, text, fields) => log[level](fields, text),
    failed: (error) => expect.fail(String(error)),
  } as Partial<JoinerOptions> as JoinerOptions);
  joiner.register({ id: 'n4', http: '', peer: '', labels: {}, incarnation: '' });
  await new Promise((resolve) => setImmediate(resolve));
  expect(lines.map((line) => JSON.parse(line))).toMatchObject([{ node: 'n1', peer: 'n4' }]);
});
