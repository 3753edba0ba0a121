import { pino } from 'pino';
import { expect, it } from 'vitest';
import { JoinRegistrar } from '../../../../src/kv/cluster/peers/join-registrar.ts';

it('logs a rejected node as peer, without overwriting the node field', async () => {
  const lines: string[] = [];
  const log = pino({ base: { node: 'n1' } }, { write: (line: string) => lines.push(line) });
  const rejection = { kind: 'result', report: null, result: { kind: 'rejected', reason: 'n4 has left' } } as const;
  const registrar = new JoinRegistrar({
    controller: { propose: () => Promise.resolve(rejection) },
    event: (level, text, fields) => log[level](fields, text),
    failed: (error) => expect.fail(String(error)),
  });
  registrar.register({ node: { id: 'n4', http: '', peer: '', labels: {}, incarnation: '' }, supportedLevel: 1 });
  await new Promise((resolve) => setImmediate(resolve));
  expect(lines.map((line) => JSON.parse(line))).toMatchObject([{ node: 'n1', peer: 'n4' }]);
});
