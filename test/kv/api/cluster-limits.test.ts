/** Checks the API's copies of the controller's limits. */
import { expect, it } from 'vitest';
import * as limits from '../../../src/kv/api/cluster-limits.js';
import {
  EPOCHS_KEPT,
  HOLD_S_MAX,
  LIMIT_PERCENT_MAX,
  LIMIT_PERCENT_MIN,
  REBUILD_AFTER_MIN_MS,
  SHARE_BY,
  WEIGHT_MAX,
  WEIGHT_MIN,
} from '../../../src/shardctrl/index.js';

it('matches the limits that the controller enforces', () => {
  expect({ ...limits }).toMatchObject({
    EPOCHS_KEPT,
    HOLD_S_MAX,
    LIMIT_PERCENT_MAX,
    LIMIT_PERCENT_MIN,
    REBUILD_AFTER_MIN_MS,
    SHARE_BY,
    WEIGHT_MAX,
    WEIGHT_MIN,
  });
});
