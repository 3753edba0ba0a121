import { expect, it } from 'vitest';
import { cleanupSummary } from '../../../../src/kv/cli/render/cleanup.ts';

it('does not claim that a node which did not respond has reclaimed its space', () => {
  expect(cleanupSummary({ state: 'done', replicas: [], unreachable: ['n4'] } as never)).toBe(
    'space reclaimed on the nodes that respond; n4 did not respond',
  );
});
