import { expect, it } from 'vitest';
import type { Outcome } from '../../../src/kv/chaos/report/run-record.ts';
import { EXIT, verdictOf } from '../../../src/kv/chaos/report/verdict.ts';

const findings = [{ workload: 'register', message: 'key k is not linearizable', atMs: null, operations: [] }];
const crashes = [{ atMs: 1, text: 'n2 ended (exit code 1)' }];
const stalls = [{ atMs: 2, text: 's2 not served within 10 s' }];
const checks = [{ name: 'bank', result: 'inconclusive', reason: 'only 0 of its operations succeeded' }] as const;
const faults = [{ nemesis: 'kill:one', what: '', track: 'faults', beganMs: 1, healedMs: 2, ended: '' }] as const;
const QUIET = { prefix: '', checks: [], findings: [], planned: [], interrupted: false };

const exitCode = (run: Partial<Outcome>, journal: Partial<Outcome['journal']> = {}): number =>
  EXIT[verdictOf({ ...QUIET, ...run, journal: { faults: [], crashes: [], stalls: [], ...journal } })];

it('uses the exit code of the most severe result', () => {
  expect(exitCode({})).toBe(0);
  expect(exitCode({ findings }, { crashes, stalls })).toBe(1);
  expect(exitCode({}, { crashes, stalls })).toBe(4);
  expect(exitCode({ checks }, { stalls })).toBe(3);
  expect(exitCode({ checks, interrupted: true })).toBe(130);
  expect(exitCode({ interrupted: true, findings })).toBe(1);
  expect(exitCode({ checks })).toBe(5);
});

it('is inconclusive if none of the selected faults has run', () => {
  expect(exitCode({ planned: ['kill:one', 'clock'] })).toBe(5);
  expect(exitCode({ planned: ['kill:one', 'clock'] }, { faults })).toBe(0);
});
