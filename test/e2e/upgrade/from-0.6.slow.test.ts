/** The rolling upgrade from the last release that has a lower feature level. */
import { it } from 'vitest';
import { RELEASES } from './previous-release.ts';
import { TIMEOUT_MS, upgradeFrom } from './procedure.ts';

it('upgrades from 0.6.0 without a failed request or a lost write', { timeout: TIMEOUT_MS }, ({ skip }) =>
  upgradeFrom(RELEASES['0.6.0'], { skip }),
);
