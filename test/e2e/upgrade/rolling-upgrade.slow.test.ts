/** The rolling upgrade from the previous release. */
import { it } from 'vitest';
import { RELEASES } from './previous-release.ts';
import { TIMEOUT_MS, upgradeFrom } from './procedure.ts';

it('upgrades from 0.7.0 without a failed request or a lost write', { timeout: TIMEOUT_MS }, ({ skip }) =>
  upgradeFrom(RELEASES['0.7.0'], { skip }),
);
