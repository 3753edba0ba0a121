/** Rates sets of nodes by the failures of nodes, hosts and zones that a group on them survives. */

import type { NodeId } from '../../raft/index.ts';
import { inSameNode, nodeOfWorker, workerNumberOf } from '../../raft/transport/worker-id.ts';
import { MAX_REPLICAS } from '../model/limits.ts';
import { compareNodeIds, type NodeEntry, type ShardMap } from '../model/shard-map.ts';

/** The labels that name failure domains. */
export const DOMAIN_LABELS = ['host', 'zone'] as const;

export const DOMAINS = ['node', ...DOMAIN_LABELS] as const;
export type Domain = (typeof DOMAINS)[number];

/** How many domains of each kind can fail, whichever they are, while a group keeps its majority. */
export type GroupTolerance = Readonly<Record<Domain, number>>;

export const NO_TOLERANCE: GroupTolerance = { node: 0, host: 0, zone: 0 };

/** An unlabelled node is its own host and zone. */
export const domainOf = ({ id, labels }: NodeEntry, label: 'host' | 'zone'): string =>
  labels[label] ?? `node ${nodeOfWorker(id)}`;

/** The entries of those of the nodes that are in the cluster. */
export const entriesOf = ({ nodes }: Pick<ShardMap, 'nodes'>, ids: readonly NodeId[]): NodeEntry[] =>
  ids.flatMap((id) => nodes.find((node) => node.id === id) ?? []);

const minorityOf = (size: number): number => Math.max(0, Math.floor((size - 1) / 2));

/**
 * The tolerance of a group while all of its members work.
 * @param size If it exceeds the number of `members`, the others are assumed to get domains of their own.
 */
export function toleranceOn(members: readonly NodeEntry[], size = members.length): GroupTolerance {
  const node = minorityOf(size);
  const tolerated = (label: 'host' | 'zone'): number => {
    const counts = new Map<string, number>();
    for (const domain of members.map((each) => domainOf(each, label)))
      counts.set(domain, (counts.get(domain) ?? 0) + 1);
    const largestFirst = [...counts.values()].sort((a, b) => b - a);
    let failures = 0;
    for (let lost = largestFirst[0] ?? 1; lost <= node; lost += largestFirst[failures] ?? 1) failures++;
    return failures;
  };
  return { node, host: tolerated('host'), zone: tolerated('zone') };
}

/** The kinds of domain of which `tolerance` has fewer than `required`. */
const shortfalls = (tolerance: GroupTolerance, required: GroupTolerance): Domain[] =>
  DOMAINS.filter((domain) => tolerance[domain] < required[domain]);

/** True if a group on `members` has at least the required tolerance of every kind. */
export const tolerates = (members: readonly NodeEntry[], required: GroupTolerance): boolean =>
  shortfalls(toleranceOn(members), required).length === 0;

export const lowestOf = (tolerances: readonly GroupTolerance[]): GroupTolerance => combine(Math.min, tolerances);
export const highestOf = (tolerances: readonly GroupTolerance[]): GroupTolerance => combine(Math.max, tolerances);

function combine(pick: (...values: number[]) => number, tolerances: readonly GroupTolerance[]): GroupTolerance {
  const of = (domain: Domain): number => pick(...tolerances.map((tolerance) => tolerance[domain]));
  return { node: of('node'), host: of('host'), zone: of('zone') };
}

/** True if one of `others` is a worker of the same node. A group never has two members in one node. */
export const sharesNode = ({ id }: NodeEntry, others: readonly NodeEntry[]): boolean =>
  others.some((other) => inSameNode(other.id, id));

/** Counts the `others` that share the node's host, and those that share its zone. */
export const colocation = (node: NodeEntry, others: readonly NodeEntry[]): readonly [host: number, zone: number] => [
  others.filter((other) => domainOf(other, 'host') === domainOf(node, 'host')).length,
  others.filter((other) => domainOf(other, 'zone') === domainOf(node, 'zone')).length,
];

/**
 * Rates a node for a group of `size` that also has members on `others`. Lower is better. Worst is a node whose host, or
 * else whose zone, the majority would depend on. After that, the members that share its host count, then those in its zone.
 */
export function crowding(node: NodeEntry, others: readonly NodeEntry[], size = others.length + 1): number {
  const [host, zone] = colocation(node, others);
  const minority = Math.max(1, minorityOf(size));
  const digits = [Number(host >= minority), Number(zone >= minority), host, zone];
  return digits.reduce((rating, digit) => rating * (MAX_REPLICAS + 1) + digit);
}

/** What a group should be once all of its members are chosen. */
export interface GroupGoal {
  readonly size: number;
  /** The tolerance to keep, as far as the candidates and the size allow. */
  readonly keep: GroupTolerance;
}

/**
 * The candidate that costs the fewest kinds of tolerance, then has the least `crowding`, and then the fewest replicas.
 * Null if all share a node with one of `others`.
 */
export function leastCrowded(
  candidates: readonly NodeEntry[],
  others: readonly NodeEntry[],
  load: ReadonlyMap<NodeId, number>,
  { size, keep }: GroupGoal = { size: others.length + 1, keep: NO_TOLERANCE },
): NodeEntry | null {
  const rated = candidates.flatMap((node) =>
    sharesNode(node, others) ? [] : { node, rating: crowding(node, others, size), load: load.get(node.id) ?? 0 },
  );
  // Taking one worker of each node in turn leaves no node with two idle workers that the last group cannot both use.
  const inTurn = (a: NodeId, b: NodeId): number => workerNumberOf(a) - workerNumberOf(b) || compareNodeIds(a, b);
  rated.sort((a, b) => a.rating - b.rating || a.load - b.load || inTurn(a.node.id, b.node.id));
  const costOf = (members: readonly NodeEntry[]): number => shortfalls(toleranceOn(members, size), keep).length;
  const unavoidable = costOf(others);
  let best: { readonly node: NodeEntry; readonly cost: number } | null = null;
  for (const { node } of rated) {
    const cost = costOf([...others, node]);
    if (cost === unavoidable) return node;
    if (best === null || cost < best.cost) best = { node, cost };
  }
  return best?.node ?? null;
}

/**
 * Chooses the members of a group one by one, and uses up each list of candidates before the next. Null if there are too
 * few. The choice is the best one if every host lies within one zone.
 */
export function chooseMembers(
  candidateLists: readonly (readonly NodeEntry[])[],
  load: ReadonlyMap<NodeId, number>,
  goal: GroupGoal,
  chooseNext = leastCrowded,
): NodeEntry[] | null {
  const chosen: NodeEntry[] = [];
  for (const candidates of candidateLists) {
    while (chosen.length < goal.size) {
      const next = chooseNext(candidates, chosen, load, goal);
      if (next === null) break;
      chosen.push(next);
    }
  }
  return chosen.length < goal.size ? null : chosen;
}
