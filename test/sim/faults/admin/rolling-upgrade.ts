/**
 * The `rolling_upgrade` fault: the cluster starts at the newest real level, its nodes restart with the test level at random
 * times, and finalization is requested again and again, whether or not it can succeed.
 */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { activeLevel } from '../../../../src/shardctrl/index.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import { TEST_LEVEL } from '../../../support/test-level.ts';
import { newestMap } from '../../cluster/newest-map.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import { EXPECTED_PLAN_ERRORS } from './expected-errors.ts';

interface RollingUpgradeOptions {
  readonly scheduler: SimScheduler;
  readonly nodes: readonly SimNode[];
  readonly random: SeededRandom;
  readonly failed: (what: string) => void;
}

const RESTARTS_WITHIN_MS = 25_000;
const RETRY_MS = 400;
const TIMEOUT_MS = 3_000;

export const isFinalized = (nodes: readonly SimNode[]): boolean => activeLevel(newestMap(nodes)) === TEST_LEVEL;

/** Returns the function that begins the upgrade. */
export function prepareRollingUpgrade({ scheduler, nodes, random, failed }: RollingUpgradeOptions): () => void {
  function upgrade(node: SimNode): void {
    node.supportedLevel = TEST_LEVEL;
    // Whatever stopped the node will start it again.
    if (!node.up) return;
    node.crash('kill');
    node.start();
  }

  function finalize(): void {
    if (isFinalized(nodes)) return;
    scheduler.after(RETRY_MS, finalize);
    const { node, clock } = random.pick(nodes);
    clock?.run(() => {
      void node?.admin.finalizeUpgrade({}, TIMEOUT_MS).then((result) => {
        if (!result.ok && !EXPECTED_PLAN_ERRORS.has(result.error.code)) failed(`finalize: ${result.error.detail}`);
      });
    });
  }

  return () => {
    for (const node of nodes) scheduler.after(random.between(0, RESTARTS_WITHIN_MS), () => upgrade(node));
    finalize();
  };
}
