/** The idempotency keys of one token have no effect on the requests of another. */
import { beforeAll, expect, it } from 'vitest';
import { formatToken } from '../../../src/kv/api/auth/token.ts';
import { ROOT_TOKEN } from '../../support/sim-auth.ts';
import { APP_GRANTS, type SecureCluster, secureCluster } from './secure-cluster.ts';

const LONGEST = 'k'.repeat(128);
const headers = { 'Idempotency-Key': LONGEST };

let secure: SecureCluster;
let writer: string;
let namesake: string;

beforeAll(async () => {
  secure = await secureCluster();
  writer = (await secure.issue('app', APP_GRANTS)).token;
  namesake = (await secure.issue('app', APP_GRANTS)).token;
});

it("does not let a reader plant a record on the writer's key", async () => {
  const grants = [
    { prefix: 'app/', access: 'read' },
    { prefix: 'scratch/', access: 'readwrite' },
  ];
  const reader = await secure.issue('reader', grants);
  // A transaction's record is stored with its smallest key.
  const body = {
    compare: [{ key: 'app/order', exists: false }],
    success: [{ op: 'put', key: 'scratch/a', value: '' }],
  };
  expect((await secure.call(reader.token, 'POST /v1/txn', { body, headers })).status).toBe(200);
  expect((await secure.call(writer, 'PUT /v1/kv/app/order', { body: 1, headers })).status).toBe(201);
});

const incr = (key: string) => ({ op: 'incr', key });

it.each([
  ['a single write', 'app/single', 'POST /v1/kv/app/single?op=incr', { headers }],
  ['a batch', 'app/batch', 'POST /v1/batch', { body: { ops: [{ ...incr('app/batch'), idempotency_key: LONGEST }] } }],
  ['a transaction', 'app/txn', 'POST /v1/txn', { headers, body: { success: ['app/txn', 'app/u', 'app/v'].map(incr) } }],
])('applies %s once for each token, on any node', async (_, key, line, request) => {
  const firsts: string[] = [];
  for (const token of [writer, namesake, ROOT_TOKEN]) firsts.push((await secure.call(token, line, request)).text);
  for (const [i, token] of [writer, namesake, ROOT_TOKEN].entries()) {
    expect((await secure.call(token, line, { ...request, node: 'n2' })).text).toBe(firsts[i]);
  }
  expect((await secure.asRoot(`GET /v1/kv/${key}`)).text).toBe('3');
});

it('replays a single write in a batch of the same token, and rejects another write', async () => {
  await secure.call(writer, 'POST /v1/kv/app/mixed?op=incr', { headers });
  await secure.call(writer, 'POST /v1/batch', { body: { ops: [{ ...incr('app/mixed'), idempotency_key: LONGEST }] } });
  expect((await secure.call(writer, 'DELETE /v1/kv/app/mixed', { headers })).status).toBe(409);
  expect((await secure.asRoot('GET /v1/kv/app/mixed')).text).toBe('1');
});

it('scopes generated tokens on an open cluster too, and ignores other credentials', async () => {
  const open = await secureCluster({ open: true });
  const sumFor = async (token: string) => (await open.call(token, 'POST /v1/kv/n?op=incr', { headers })).json().value;
  const generated = formatToken(Buffer.alloc(32));
  const sums = [await sumFor('jwt-1'), await sumFor('jwt-2'), await sumFor(generated), await sumFor(generated)];
  expect(sums).toEqual(['1', '1', '2', '2']);
});
