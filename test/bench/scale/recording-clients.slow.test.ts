/** Shows that the scale benchmark notices a lost write. */
import { expect, it } from 'vitest';
import { until } from '../../../src/kv/chaos/support/until.ts';
import { fakeNode, json, problem } from '../../kv/cli/fake-node.ts';
import { RecordingClients } from './recording-clients.ts';

it.each([
  [
    'missing',
    { ...problem(404, 'key_not_found', 'no such key'), headers: { 'content-type': 'application/problem+json' } },
  ],
  ['changed', json(200, 'another value')],
])('reports acknowledged writes that are %s', async (_, read) => {
  const written: string[] = [];
  const node = await fakeNode(({ method, target }) => {
    if (method === 'GET') return read;
    written.push(target);
    return json(201, {});
  });
  const clients = new RecordingClients([node.url], { keys: 1, valueBytes: 8, rate: 100 });
  await clients.during(() => until('two writes', 30_000, async () => written.length >= 2));
  await clients.readBack().finally(() => node.close());
  expect(clients.lost).toEqual(new Set(['/v1/kv/k000000000000000', ...written]));
});
