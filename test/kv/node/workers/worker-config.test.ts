/** How a node's limits are divided among its workers. */
import { expect, it } from 'vitest';
import type { NodeConfig } from '../../../../src/kv/config/config.ts';
import { withShareOfLimits } from '../../../../src/kv/node/workers/worker-config.ts';

it.for([
  [4, [2, 1, 1]],
  [4_096, [1_366, 1_365, 1_365]],
  [0, [0, 0, 0]],
] as const)('gives three workers %i watches in all', ([watchers, shares]) => {
  const node = { limits: { watchers } } as NodeConfig;
  expect([1, 2, 3].map((worker) => withShareOfLimits(node, worker, 3).limits.watchers)).toEqual(shares);
});
