import { expect, it } from 'vitest';
import { EXIT } from '../exit-codes.js';
import type { RunRecord } from './run-record.js';
import { verdictOf } from './verdict.js';

const findings = [{ workload: 'register', message: 'key k is not linearizable' }];
const crashes = [{ atMs: 1, text: 'n2 ended (exit code 1)' }];
const stalls = [{ atMs: 2, text: 's2 not served within 10 s' }];
const QUIET = { faults: [], leaders: [], epochs: [], notes: [], crashes: [], stalls: [] };

const exitCode = (run: Partial<RunRecord>, journal: Partial<RunRecord['journal']> = {}): number =>
  EXIT[verdictOf({ findings: [], interrupted: false, ...run, journal: { ...QUIET, ...journal } })];

it('uses the exit code of the most severe result', () => {
  expect(exitCode({})).toBe(0);
  expect(exitCode({ findings }, { crashes, stalls })).toBe(1);
  expect(exitCode({}, { crashes, stalls })).toBe(4);
  expect(exitCode({}, { stalls })).toBe(3);
  expect(exitCode({ interrupted: true })).toBe(130);
  expect(exitCode({ interrupted: true, findings })).toBe(1);
});
