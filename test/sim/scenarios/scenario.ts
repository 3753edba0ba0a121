/**
 * An epilogue is a scene that is staged when all else of a run is over, for what chance brings about too seldom: a power cut at a
 * certain step, a drain that leaves no choice. Coming last, it shifts nothing of what a seed has played before it.
 */
import type { SimRandom } from '../../support/random.js';
import type { SimHttp } from '../../support/sim-http.js';
import type { Run } from '../cluster/run-context.js';

export interface Stage extends Run {
  /** How clients reach the nodes. */
  readonly http: SimHttp;
}

export interface Epilogue {
  /** Forks its chance: under another name other seeds draw it. */
  readonly name: string;
  /** The share of seeds that draw it, from 0 to 1. */
  readonly likelihood: number;
  /**
   * Finds the cluster in order, with all invariants watching, and returns at once where that is not the kind which it needs. It takes
   * its faults back before it returns; nodes that it leaves down are started for the next.
   */
  readonly play: (stage: Stage, random: SimRandom) => Promise<void>;
}
