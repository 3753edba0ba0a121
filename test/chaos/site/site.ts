/** The interface through which nemeses act on a cluster, and the rules for choosing targets. */
import type { SimRandom } from '../../support/random.js';
import type { Links } from '../links/links.js';
import type { FakeClocks } from './fake-clocks.js';
import type { SmallDisks } from './small-disks.js';

export interface Site {
  /** Current nodes. Stable within `runExclusive`. */
  readonly ids: readonly string[];
  readonly links: Links;
  /** Null if unsupported or not requested. */
  readonly disks: SmallDisks | null;
  readonly clocks: FakeClocks | null;
  /** Running nodes that are not lost. */
  readonly targets: readonly string[];
  /** Last known leaders. */
  readonly leaders: readonly string[];
  /** Runs `work` with no concurrent injection, healing or node replacement. */
  alone<T>(work: () => Promise<T>): Promise<T>;
  dataDir(id: string): string;
  /** `kill`, `start`, `pause` and `resume` ignore removed nodes. */
  kill(id: string): Promise<void>;
  /** Does nothing if the node is running. */
  start(id: string): void;
  /** SIGSTOP and SIGCONT. */
  pause(id: string): void;
  resume(id: string): void;
  /** Call before destroying a node's data. Returns false if the cluster cannot afford the loss; skip the fault then. */
  spend(id: string): boolean;
  /** While set, an exit of this node does not count as a crash. */
  tolerateEnd(id: string, tolerated: boolean): void;
}

/** How many nodes can be lost while every shard keeps a quorum. */
export const expendable = (replicas: number): number => Math.floor((replicas - 1) / 2);

export interface Standing {
  readonly spent: ReadonlySet<string>;
  readonly replicas: number;
  /** Null unless nodes are being replaced. */
  readonly roster: { readonly members: readonly string[]; readonly leaving: ReadonlySet<string> } | null;
}

/** Whether every shard keeps a quorum without the node and, during replacement, can be fully re-replicated. */
export function maySpend(id: string, { spent, replicas, roster }: Standing): boolean {
  if (spent.has(id)) return true;
  if (spent.size >= expendable(replicas)) return false;
  if (roster === null) return true;
  // Losing a joining node would leave the outcome of its join unknown.
  if (!roster.members.includes(id)) return false;
  const left = roster.members.filter((other) => other !== id && !spent.has(other) && !roster.leaving.has(other));
  return left.length >= replicas;
}

const LEADER_FIRST = 0.7;

/** Shuffles `ids`, usually putting a leader first. */
export function drawVictims(site: Site, ids: readonly string[], random: SimRandom): readonly string[] {
  const order = random.shuffle(ids);
  const leader = random.chance(LEADER_FIRST) ? order.find((id) => site.leaders.includes(id)) : undefined;
  return leader === undefined ? order : [leader, ...order.filter((id) => id !== leader)];
}
