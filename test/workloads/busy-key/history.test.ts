import { expect, it } from 'vitest';
import {
  type Comparison,
  checkBusyKey,
  type Request,
  type Result,
} from '../../../src/kv/chaos/workloads/busy-key/history.ts';
import type { Call } from '../../../src/kv/chaos/workloads/calls.ts';

/** The counter has the revision 10 at the value 1, and 20 at 2. */
const at = (value: number) => ({ value, revision: 10 * value });
const receipt = (value: number, version = 1) => ({ value: -1, revision: 10 * value, version });
const reached = (value: number) => ({ succeeded: true, counter: at(value), receipt: receipt(value) });
const [TRUE, FALSE] = [{ succeeded: true }, { succeeded: false }];

/** An increment with one call for each ending. Every call takes 5 ms. */
function request(name: string, callMs: number, ...endings: (Result | 'rejected' | 'unknown')[]): Request {
  const calls = endings.map(
    (ending): Call<Result> => ({
      name,
      callMs,
      returnMs: callMs + 5,
      ...(typeof ending === 'string' ? { outcome: ending } : { outcome: 'committed', result: ending }),
    }),
  );
  return { name, comparison: null, success: 'increment', failure: 'read', calls };
}

const A = request('a', 0, reached(1));
const B = request('b', 20, reached(2));
const FINAL_READ: Call = { name: 'final read', callMs: 90, returnMs: 95, outcome: 'committed' };

const check = (requests: Request[], b = receipt(2), counter = at(2)) =>
  checkBusyKey([A, ...requests], {
    read: FINAL_READ,
    counter,
    receipts: new Map(Object.entries({ a: receipt(1), b })),
  });

/** Checks a request that writes nothing, beside A and B. */
const compare = (callMs: number, comparison: Comparison, result: Result) =>
  check([B, { ...request('c', callMs, result), comparison, success: 'empty' }]);

it('accepts repeats, and unknown outcomes with or without an effect', () => {
  expect(check([request('b', 20, 'rejected', reached(2), reached(2))])).toBeNull();
  expect(check([request('b', 20, 'unknown'), request('c', 20, 'unknown'), request('d', 20, 'rejected')])).toBeNull();
});

it.each([TRUE, FALSE])('accepts %o for a comparison during an increment', (result) => {
  expect(compare(18, { value: 2 }, result)).toBeNull();
  expect(compare(18, { revision: 10 }, result)).toBeNull();
});

it.each([
  ['a request that is applied twice', () => check([B], receipt(2, 2)), 'applied 2 times'],
  ['a shared revision', () => check([B], receipt(1)), 'two increments'],
  ['a lost increment', () => check([B], receipt(2), at(1)), 'receipts add up'],
  ['an increment without a receipt', () => check([B], receipt(2), at(3)), 'receipts add up'],
  ['a lost transaction', () => check([B, request('c', 30, reached(3))]), 'receipt is missing'],
  ['an effect of a rejection', () => check([request('b', 20, 'rejected')]), 'rejected, but applied'],
  ['an effect of an error', () => check([{ ...request('b', 20, 'unknown'), success: 'fail' }]), 'that fails'],
  ['an effect of a false comparison', () => check([request('b', 20, FALSE)]), 'its receipt is'],
  ['a repeat with another result', () => check([request('b', 20, reached(2), FALSE)]), 'got both'],
  ['a wrong sum', () => check([request('b', 20, { ...reached(2), counter: at(1) })]), 'had the revision'],
  ['increments out of order', () => check([request('b', -20, reached(2))]), 'it was 2 after b'],
  ['a stale read', () => compare(30, { exists: false }, { ...FALSE, counter: at(1) }), 'it was 2 after b'],
  ['a stale true comparison', () => compare(30, { revision: 10 }, TRUE), 'true, with the counter at 2'],
  ['a stale false comparison', () => compare(30, { value: 2 }, FALSE), 'false, with the counter at 2'],
  ['a comparison with a future value', () => compare(10, { value: 2 }, TRUE), 'it was 2 after c'],
  [
    'a wrong branch that got no response',
    () => check([{ ...request('b', 20, 'unknown'), comparison: { exists: false } }]),
    'true, with the counter at 1',
  ],
])('reports %s', (_, run, message) => {
  expect(run()?.message).toContain(message);
});
