/** Shows the expiry invariant violations, to prove that it can fail. */
import { expect, it } from 'vitest';
import { KvStateMachine } from '../../../../src/kv/storage/store/index.ts';
import { check, view } from '../stubs.ts';
import { TtlNotShortened } from './ttl-not-shortened.ts';

it.each([
  ['stays behind', 40_000, 40_200, null],
  ['catches up', 40_000, 100_000, 'the clock of s1 on n1 has gained 60000 ms'],
  ['runs ahead', 100_000, 101_000, 'the clock of s1 on n1 has gained 1000 ms'],
])('judges a clock that %s after a write with a TTL', (_, timestampMs, clockMs, violation) => {
  const invariant = new TtlNotShortened({ trueMs: () => 100_000, earlyMs: () => 300 });
  invariant.proposed(1, timestampMs, true);
  const machine = Object.defineProperty(new KvStateMachine(), 'clockMs', { value: clockMs });
  expect(check(invariant, view({ machine }))).toBe(violation);
});
