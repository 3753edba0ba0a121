/**
 * A scenario is a scripted sequence of faults that random injection produces too rarely. Scenarios run at the end of a
 * seed, so they do not affect its earlier phases.
 */
import type { SeededRandom } from '../../../src/seeded-random.ts';
import type { SimHttp } from '../../support/sim-http.ts';
import type { RunContext } from '../cluster/run-context.ts';
import type { Trace } from '../common/trace.ts';

export interface ScenarioContext extends RunContext {
  readonly http: SimHttp;
  readonly trace: Trace;
}

export interface Scenario {
  /** Label of the scenario's random stream. Changing it changes which seeds run the scenario. */
  readonly randomLabel: string;
  /** Share of seeds that run it, from 0 to 1. */
  readonly probability: number;
  /**
   * Starts on a settled cluster, with all invariants active. Returns immediately if the cluster is unsuitable. Must
   * undo its faults before returning, except that stopped nodes are restarted for it.
   */
  readonly play: (context: ScenarioContext, random: SeededRandom) => Promise<void>;
}
