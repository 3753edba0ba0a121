/** Tests the classification of admin responses. */
import { describe, expect, it } from 'vitest';
import type { RawResponse } from '../../e2e/support/raw-http.js';
import { type AdminCall, outcomeOf } from './admin-call.js';

const CALL: AdminCall = { method: 'DELETE', path: '/v1/admin/nodes/n1' };
const answer = (status: number, body: string, type = 'application/problem+json'): RawResponse => ({
  status,
  headers: { 'content-type': type },
  body: Buffer.from(body),
});
const problem = (status: number, code: string): RawResponse => answer(status, JSON.stringify({ code, detail: 'why' }));

describe('outcomeOf', () => {
  it('returns the body of a successful response', () => {
    expect(outcomeOf(CALL, answer(202, '{"state":"draining"}', 'application/json'))).toEqual({
      kind: 'ok',
      value: { state: 'draining' },
    });
  });

  it('distinguishes rejections from unknown outcomes', () => {
    expect(outcomeOf(CALL, problem(409, 'conflict'))).toEqual({
      kind: 'refused',
      code: 'conflict',
      why: 'conflict: why',
    });
    expect(outcomeOf(CALL, problem(503, 'no_leader'))).toMatchObject({ kind: 'refused', code: 'no_leader' });
    expect(outcomeOf(CALL, problem(504, 'outcome_unknown'))).toMatchObject({ kind: 'unknown' });
  });

  it('accepts extra codes only if the call allows them', () => {
    const told = problem(400, 'invalid_argument');
    expect(outcomeOf(CALL, told)).toMatchObject({ kind: 'strange' });
    expect(outcomeOf({ ...CALL, mayAlso: ['invalid_argument'] }, told)).toMatchObject({ kind: 'refused' });
  });

  it.each([
    ['an internal error', problem(500, 'internal')],
    ['an unknown code', problem(503, 'gremlins')],
    ['a plain-text error', answer(503, 'Service Unavailable', 'text/plain')],
    ['a success that is not JSON', answer(200, '<html>', 'text/html')],
    ['a problem that is not JSON', answer(503, 'oops')],
  ])('flags %s', (_, strange) => {
    const outcome = outcomeOf(CALL, strange);
    expect(outcome.kind).toBe('strange');
    expect(outcome.kind === 'strange' && outcome.why).toMatch(/^DELETE \/v1\/admin\/nodes\/n1 was answered \d+ /);
  });
});
