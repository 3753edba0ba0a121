/**
 * Finalizes a cluster that is below the lowest feature level at which this build serves clients. Every node does this,
 * because the controller leader may run the previous release. See "Skipped releases" in docs/design/upgrades.md.
 */
import type { NodeId } from '../../../raft/index.ts';
import {
  groupName,
  groupsOf,
  hasMajority,
  isFinished,
  isFormed,
  type ShardMap,
  targetLevel,
} from '../../../shardctrl/index.ts';
import type { Components } from '../components.ts';
import { gather } from '../rpc/gather.ts';
import { delay } from '../rpc/waiting.ts';
import { raiseMinLevelMethod } from './node-levels.ts';

const RETRY_MS = 250;
const CALL_TIMEOUT_MS = 2_000;
const NO_CONTROLLER = 'the controller to respond';

interface AutoFinalizerOptions
  extends Components<'self' | 'clock' | 'rpc' | 'maps' | 'levels' | 'liveness' | 'controller' | 'event'> {
  readonly failed: (error: unknown) => void;
}

export class AutoFinalizer {
  readonly #options: AutoFinalizerOptions;
  #isRunning = false;
  #closed = false;

  constructor(options: AutoFinalizerOptions) {
    this.#options = options;
  }

  start(): void {
    this.#options.maps.onChange(() => this.#check());
    this.#check();
  }

  close(): void {
    this.#closed = true;
  }

  #check(): void {
    if (this.#isRunning || this.#options.maps.levelError === null) return;
    this.#isRunning = true;
    void this.#run();
  }

  /** Runs at most once, because the cluster's level never falls. */
  async #run(): Promise<void> {
    const { clock, maps, levels, event, failed } = this.#options;
    event('warn', 'keys are not served until the cluster has finalized an earlier upgrade', {
      feature_level: levels.lowestServed,
    });
    while (!this.#closed && maps.levelError !== null) {
      maps.levelObstacle = (await this.#attempt(maps.map!).catch(failed)) ?? null;
      await delay(clock, RETRY_MS);
    }
  }

  /** Commits the level if that is possible now. Returns what the cluster is waiting for. */
  async #attempt(map: ShardMap): Promise<string> {
    const { self, rpc, levels, liveness, controller } = this.#options;
    const level = levels.lowestServed;
    const isCapable = (node: NodeId): boolean =>
      node === self || (liveness.isHealthy(node) && liveness.lastHeartbeat(node)!.supportedLevel >= level);
    // No minimum level is raised while there is an obstacle, so that the operator can still return to the old release.
    const minority = missingMajority(map, isCapable);
    if (minority !== null) return minority;
    if (targetLevel(map) >= level) return 'every shard to log that level';
    const report = await controller.plan(null, CALL_TIMEOUT_MS);
    if (report === null) return NO_CONTROLLER;
    const { plan } = report;
    if (plan !== null && !isFinished(plan)) {
      const advice = plan.status === 'paused' ? "run 'quorate reshard resume' or" : 'to end it sooner, run';
      return `the end of plan ${plan.id}, which is ${plan.status}; ${advice} 'quorate reshard cancel'`;
    }
    const nodes = map.nodes.map(({ id }) => id).filter(isCapable);
    const { replies } = await gather(rpc, nodes, raiseMinLevelMethod, { level }, CALL_TIMEOUT_MS);
    const unconfirmed = missingMajority(map, (node) => replies.has(node));
    if (unconfirmed !== null) return unconfirmed;
    // The command also names the nodes that have not confirmed, or one dead node would keep the cluster closed. No
    // majority depends on them. Each raises its minimum level with its next map, or is disconnected if it is too old.
    const incarnations = map.nodes.map(({ incarnation }) => incarnation);
    await controller.propose({ kind: 'raise_level', level, incarnations }, CALL_TIMEOUT_MS);
    return 'the controller to commit that level';
  }
}

/** Describes the first group in which too few members count, or returns null. */
function missingMajority(map: ShardMap, counts: (node: NodeId) => boolean): string | null {
  for (const [id, group] of groupsOf(map)) {
    const members = group.members.map(({ node }) => node);
    if (!isFormed(group) || hasMajority(members, counts)) continue;
    const missing = members.filter((node) => !counts(node));
    return `a majority of ${groupName(id)}; start ${missing.join(', ')} with this release`;
  }
  return null;
}
