/** Shortening the findings of the status for display. */
import { expect, it } from 'vitest';
import { type FindingCode, findingOf } from '../../../src/kv/api/admin/findings.ts';
import { abridged } from '../../../src/kv/api/telemetry/cluster-status.ts';

it('shortens the findings about many nodes, but names every differing setting', () => {
  const many = (code: FindingCode) => Array.from({ length: 9 }, (_, i) => findingOf(code, `${i}`));
  expect([abridged(many('clock_offset')).length, abridged(many('settings_differ')).length]).toEqual([6, 9]);
});
