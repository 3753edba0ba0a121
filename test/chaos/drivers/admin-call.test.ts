/** Tests the classification of admin responses. */
import { describe, expect, it } from 'vitest';
import { type AdminCall, outcomeOf } from '../../../src/kv/chaos/support/admin-call.ts';
import type { RawResponse } from '../../../src/kv/chaos/support/raw-http.ts';

const CALL: AdminCall = { method: 'DELETE', path: '/v1/admin/nodes/n1' };
const response = (status: number, body: string, type = 'application/problem+json'): RawResponse => ({
  status,
  headers: { 'content-type': type },
  body: Buffer.from(body),
});
const problem = (status: number, code: string): RawResponse =>
  response(status, JSON.stringify({ code, detail: 'why' }));

describe('outcomeOf', () => {
  it('returns the body of a successful response', () => {
    expect(outcomeOf(CALL, response(202, '{"state":"draining"}', 'application/json'))).toEqual({
      kind: 'ok',
      value: { state: 'draining' },
    });
  });

  it('distinguishes rejections from unknown outcomes', () => {
    expect(outcomeOf(CALL, problem(409, 'conflict'))).toEqual({
      kind: 'rejected',
      code: 'conflict',
      reason: 'conflict: why',
    });
    expect(outcomeOf(CALL, problem(503, 'no_leader'))).toMatchObject({ kind: 'rejected', code: 'no_leader' });
    expect(outcomeOf(CALL, problem(504, 'outcome_unknown'))).toMatchObject({ kind: 'unknown' });
  });

  it('accepts extra codes only if the call allows them', () => {
    const invalid = problem(400, 'invalid_argument');
    expect(outcomeOf(CALL, invalid)).toMatchObject({ kind: 'unexpected' });
    expect(outcomeOf({ ...CALL, allowedCodes: ['invalid_argument'] }, invalid)).toMatchObject({ kind: 'rejected' });
  });

  it.each([
    ['an internal error', problem(500, 'internal')],
    ['an unknown code', problem(503, 'gremlins')],
    ['a plain-text error', response(503, 'Service Unavailable', 'text/plain')],
    ['a success that is not JSON', response(200, '<html>', 'text/html')],
    ['a problem that is not JSON', response(503, 'oops')],
  ])('flags %s', (_, unexpected) => {
    const outcome = outcomeOf(CALL, unexpected);
    expect(outcome.kind).toBe('unexpected');
    expect(outcome.kind === 'unexpected' && outcome.reason).toMatch(/^DELETE \/v1\/admin\/nodes\/n1 returned \d+ /);
  });
});
