/**
 * The `disk_replacement` fault: replaces each wiped node under its id, by request or through the automatic setting. A
 * replaced node counts as undamaged again, so it must serve, and the next node may be wiped.
 */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { incarnationOf, rebuildsOf } from '../../../../src/shardctrl/index.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import { newestMap } from '../../cluster/newest-map.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';

interface DiskReplacementOptions {
  readonly scheduler: SimScheduler;
  readonly random: SeededRandom;
  readonly nodes: readonly SimNode[];
  readonly trace: Trace;
}

const POLL_MS = 1_000;
const TIMEOUT_MS = 8_000;

export class DiskReplacement {
  readonly #options: DiskReplacementOptions;
  readonly #isAutomatic: boolean;
  #pending = false;

  constructor(options: DiskReplacementOptions) {
    this.#options = options;
    this.#isAutomatic = options.random.chance(0.4);
  }

  /** True while a replacement is unfinished. The cluster has not recovered until it is false. */
  get pending(): boolean {
    return this.#pending;
  }

  /** Continues into the recovery phase. */
  begin(node: SimNode, done: () => void): void {
    const { nodes, scheduler, trace } = this.#options;
    this.#pending = true;
    const poll = (): void => {
      const map = newestMap(nodes);
      if (map === null || incarnationOf(map, node.id) !== node.incarnation) this.#request(node.id);
      else if (rebuildsOf(map).length === 0 && node.node?.admin.readiness().ready === true) {
        trace.add('nemesis', `${node.id} has been replaced`);
        node.markReplaced();
        this.#pending = false;
        return done();
      }
      scheduler.after(POLL_MS, poll);
    };
    poll();
  }

  #request(id: string): void {
    const { node, clock } = this.#options.random.pick(this.#options.nodes);
    clock?.run(() => {
      if (this.#isAutomatic) void node?.admin.changeSettings({ auto_replace: true }, TIMEOUT_MS);
      else void node?.admin.replaceNode({ id }, TIMEOUT_MS);
    });
  }
}
