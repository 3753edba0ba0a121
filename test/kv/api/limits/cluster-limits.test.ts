/** Checks the API's copies of the controller's limits. */
import { expect, it } from 'vitest';
import * as limits from '../../../../src/kv/api/limits/cluster-limits.ts';
import {
  EPOCHS_KEPT,
  MAX_HOLD_S,
  MAX_LIMIT_PERCENT,
  MAX_WEIGHT,
  MIN_LIMIT_PERCENT,
  MIN_REBUILD_AFTER_MS,
  MIN_VERIFY_EVERY_MS,
  MIN_WEIGHT,
  SHARE_BY,
} from '../../../../src/shardctrl/index.ts';

it('matches the limits that the controller enforces', () => {
  expect({ ...limits }).toMatchObject({
    EPOCHS_KEPT,
    MAX_HOLD_S,
    MAX_LIMIT_PERCENT,
    MIN_LIMIT_PERCENT,
    MIN_REBUILD_AFTER_MS,
    MIN_VERIFY_EVERY_MS,
    SHARE_BY,
    MAX_WEIGHT,
    MIN_WEIGHT,
  });
});
