/**
 * The `rolling_upgrade` fault: the cluster starts at feature level 0, its nodes restart with the newest level at random
 * times, and finalization is requested again and again, whether or not it can succeed.
 */
import { activeLevel, NEWEST_LEVEL } from '../../../../src/shardctrl/index.js';
import type { SimScheduler } from '../../../support/clock.js';
import type { SimRandom } from '../../../support/random.js';
import { newestMap } from '../../cluster/newest-map.js';
import type { SimNode } from '../../cluster/sim-node.js';
import { EXPECTED_PLAN_ERRORS } from './expected-errors.js';

interface RollingUpgradeOptions {
  readonly scheduler: SimScheduler;
  readonly nodes: readonly SimNode[];
  readonly random: SimRandom;
  readonly failed: (what: string) => void;
}

const RESTARTS_WITHIN_MS = 25_000;
const RETRY_MS = 400;
const TIMEOUT_MS = 3_000;

export const isFinalized = (nodes: readonly SimNode[]): boolean => activeLevel(newestMap(nodes)) === NEWEST_LEVEL;

/** Call before any node starts. Returns the function that begins the upgrade. */
export function prepareRollingUpgrade({ scheduler, nodes, random, failed }: RollingUpgradeOptions): () => void {
  function upgrade(node: SimNode): void {
    node.supportedLevel = NEWEST_LEVEL;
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

  for (const node of nodes) node.supportedLevel = 0;
  return () => {
    for (const node of nodes) scheduler.after(random.between(0, RESTARTS_WITHIN_MS), () => upgrade(node));
    finalize();
  };
}
