/** The interface through which nemeses act on a cluster, and the rules for choosing targets. */
import type { SimRandom } from '../../../src/kv/chaos/support/random.js';
import type { Links } from '../network/links.js';
import type { FakeClocks } from './fake-clocks.js';
import type { SmallDisks } from './small-disks.js';

export interface Testbed {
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
  runExclusive<T>(work: () => Promise<T>): Promise<T>;
  dataDir(id: string): string;
  /** `kill`, `start`, `pause` and `resume` ignore removed nodes. */
  kill(id: string): Promise<void>;
  /** Does nothing if the node is running. */
  start(id: string): void;
  /** SIGSTOP and SIGCONT. */
  pause(id: string): void;
  resume(id: string): void;
  /** Call before destroying a node's data. Returns false if the cluster cannot afford the loss; skip the fault then. */
  markLost(id: string): boolean;
  /** A node with a full disk may give up replicas, so no other node can be lost until they are back. */
  markFull(id: string, isFull: boolean): void;
}

/** How many nodes can be lost while every shard keeps a quorum. */
const maxLostNodes = (replicas: number): number => Math.floor((replicas - 1) / 2);

export interface LossState {
  readonly lost: ReadonlySet<string>;
  readonly replicas: number;
  /** Null unless nodes are being replaced. */
  readonly membership: { readonly members: readonly string[]; readonly leaving: ReadonlySet<string> } | null;
}

/** Whether every shard keeps a quorum without the node and, during replacement, can be fully re-replicated. */
export function canLose(id: string, { lost, replicas, membership }: LossState): boolean {
  if (lost.has(id)) return true;
  if (lost.size >= maxLostNodes(replicas)) return false;
  if (membership === null) return true;
  // Losing a joining node would leave the outcome of its join unknown.
  if (!membership.members.includes(id)) return false;
  const left = membership.members.filter((other) => other !== id && !lost.has(other) && !membership.leaving.has(other));
  return left.length >= replicas;
}

const LEADER_FIRST = 0.7;

/** Shuffles `ids`, usually putting a leader first. */
export function drawVictims(testbed: Testbed, ids: readonly string[], random: SimRandom): readonly string[] {
  const order = random.shuffle(ids);
  const leader = random.chance(LEADER_FIRST) ? order.find((id) => testbed.leaders.includes(id)) : undefined;
  return leader === undefined ? order : [leader, ...order.filter((id) => id !== leader)];
}
