/**
 * Specifies the required outcome of a plan, independently of the planner, which may choose any slots that satisfy it.
 *
 * Every plan takes slots only from their owners, and ownership changes only through its moves. A reshard produces the
 * requested shard count and weights, leaves excluded shards unchanged, keeps new shards off excluded nodes and spreads
 * their replicas across hosts. Shares follow the weights:
 *
 *   by slots       Each share is within one slot of its ideal, and no more slots move than necessary.
 *   by bytes/keys  Each share is within the largest slot of its ideal. Shards above it only give, shards below only
 *                  take. Empty slots stay, as do slots whose move worsens the balance, unless their shard is retired.
 *                  A split may take empty slots along.
 *                  An empty store is balanced by slots, and only if shards are added or removed.
 *
 * An undo restores the layout from before its plan. Dry runs are held to the same rules, as far as their response shows.
 */
import type { PlanView, ReshardRequest } from '../../../../src/kv/api/index.ts';
import type { GroupId } from '../../../../src/raft/index.ts';
import {
  type CheckedCommand,
  countSlots,
  eachSlot,
  equalSlots,
  formatSlots,
  LEVEL_4,
  LEVEL_5,
  NO_SLOTS,
  type PlanMove,
  type PlanState,
  type ShardMap,
  SLOT_COUNT,
  type SlotMove,
  type SlotRanges,
  shardName,
  subtractSlots,
} from '../../../../src/shardctrl/index.ts';

export type ReshardCommand = Extract<CheckedCommand, { kind: 'reshard' }>;

/** A shard's amount of the balanced quantity before and after the plan. */
export interface Share {
  readonly name: string;
  readonly weight: number;
  /** False if the shard is retired. */
  readonly stays: boolean;
  readonly before: number;
  readonly after: number;
}

/** Tolerance for floating-point error. */
const EPSILON = 1e-6;

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0);

/** Returns each shard's ideal share, in the order given. */
function idealsOf(shares: readonly Share[]): number[] {
  const total = sum(shares.map(({ before }) => before));
  const weights = sum(shares.map(({ stays, weight }) => (stays ? weight : 0)));
  return shares.map(({ stays, weight }) => (stays ? (total * weight) / weights : 0));
}

/** `within` is the allowed distance from the ideal. */
function checkShares(shares: readonly Share[], within: number): string | null {
  const ideals = idealsOf(shares);
  for (const [i, { name, stays, before, after }] of shares.entries()) {
    const ideal = ideals[i]!;
    const share = `${name} had ${before} and has ${after}, its share is ${ideal.toFixed(3)}`;
    if (!stays && after !== 0) return `${name} is retired but keeps ${after}`;
    if (Math.abs(after - ideal) > within + EPSILON) return `${share}: more than ${within} from it`;
    if (before > ideal + EPSILON && after > before + EPSILON) return `${share}: it has taken`;
    if (before < ideal - EPSILON && after < before - EPSILON) return `${share}: it has given`;
  }
  return null;
}

/** Returns the owner of each slot, or 0 for none. */
function ownersOf({ shards }: ShardMap): Int32Array {
  const owners = new Int32Array(SLOT_COUNT);
  for (const { id, slots } of shards) for (const [first, last] of slots) owners.fill(id, first, last + 1);
  return owners;
}

/** Checks at the start of a plan that each slot is taken from its owner, by one move only. */
export function checkSources(before: ShardMap, moves: readonly SlotMove[]): string | null {
  const left = new Map(before.shards.map(({ id, slots }) => [id, slots]));
  for (const { from, slots } of moves) {
    const owned = left.get(from) ?? NO_SLOTS;
    const foreign = subtractSlots(slots, owned);
    if (foreign.length > 0) return `${shardName(from)} is to give ${formatSlots(foreign)}, which it does not have`;
    left.set(from, subtractSlots(owned, slots));
  }
  return null;
}

export function checkOwners(
  before: ShardMap,
  after: ShardMap,
  moves: readonly Pick<PlanMove, 'from' | 'to' | 'moved'>[],
): string | null {
  const expected = ownersOf(before);
  for (const { from, to, moved } of moves) {
    for (const slot of eachSlot(moved)) {
      if (expected[slot] !== from)
        return `slot ${slot} has moved from ${shardName(from)}, it was with s${expected[slot]}`;
      expected[slot] = to;
    }
  }
  const found = ownersOf(after);
  const slot = found.findIndex((owner, at) => owner !== expected[at]);
  return slot < 0 ? null : `slot ${slot} is with s${found[slot]}, by its moves it is with s${expected[slot]}`;
}

/** Checks that shard `to` owns all of the slots. */
export function checkArrived(after: ShardMap, slots: SlotRanges, to: GroupId): string | null {
  const owners = ownersOf(after);
  for (const slot of eachSlot(slots))
    if (owners[slot] !== to) return `slot ${slot} should be with ${shardName(to)}, but is with s${owners[slot]}`;
  return null;
}

/** Checks that exactly the slots that shared a shard in `expected` do so in `found`, whatever the shards' ids. */
export function checkSameLayout(expected: ShardMap, found: ShardMap): string | null {
  const [wanted, actual] = [expected, found].map(({ shards }) =>
    shards
      .flatMap(({ slots }) => (slots.length === 0 ? [] : formatSlots(slots)))
      .sort()
      .join(' | '),
  );
  return wanted === actual ? null : `the shards have the slots ${actual} instead of ${wanted}`;
}

/** Checks that a finished undo has restored the slots and, from level 5 on, the weights and the shards without slots. */
export function checkUndone(expected: ShardMap, found: ShardMap, plan: PlanState): string | null {
  // A plan that is cancelled at the last moment counts as done, but removes a new shard that has no slots.
  if (found.level < LEVEL_5 || plan.reason !== null) return checkSameLayout(expected, found);
  const [wanted, actual] = [expected, found].map(({ shards }) =>
    shards
      .map(({ slots, weight }) => `[${formatSlots(slots)}] of weight ${weight}`)
      .sort()
      .join(', '),
  );
  return wanted === actual ? null : `the shards are ${actual} instead of ${wanted}`;
}

/** Checks that a plan that has stopped early leaves none of its new or retiring shards without slots. */
export function checkNoEmptyShard(after: ShardMap, { newShards, retiring }: PlanState): string | null {
  const planned = [...newShards.map(({ id }) => id), ...retiring];
  const empty = after.shards.find(({ id, slots }) => planned.includes(id) && slots.length === 0);
  return empty === undefined || after.level < LEVEL_4 ? null : `${shardName(empty.id)} is left without slots`;
}

export interface Reshard {
  readonly before: ShardMap;
  readonly after: ShardMap;
  readonly request: ReshardCommand;
}

const shardOf = ({ shards }: ShardMap, id: GroupId) => shards.find((shard) => shard.id === id);
const slotsIn = (map: ShardMap, id: GroupId): SlotRanges => shardOf(map, id)?.slots ?? NO_SLOTS;

/** Checks the weights and the placement of new shards at the start of a reshard. */
export function checkReshardStart({ before, after, request }: Reshard): string | null {
  const wanted = new Map([...before.shards.map(({ id, weight }) => [id, weight] as const), ...request.weights]);
  const downNodes = [...request.downNodes, ...(before.replacing ?? [])];
  for (const { id, weight, members } of after.shards) {
    const expected = wanted.get(id) ?? 1;
    if (weight !== expected) return `${shardName(id)} has weight ${weight}, not ${expected}`;
    if (shardOf(before, id) !== undefined) continue;
    const violation = members.find(({ node }) => request.excludeNodes.includes(node));
    if (violation !== undefined) return `${shardName(id)} is placed on ${violation.node}, which is excluded`;
    const unavailable = [...request.excludeNodes, ...downNodes, ...before.draining];
    const down = members.find(({ node }) => downNodes.includes(node));
    const spare = before.nodes.find(
      (one) => !unavailable.includes(one.id) && members.every(({ node }) => node !== one.id),
    );
    if (down !== undefined && spare !== undefined)
      return `${shardName(id)} is placed on ${down.node}, which is down, instead of ${spare.id}`;
    const crowded = checkHostSpread(before, members, unavailable);
    if (crowded !== null) return `${shardName(id)} is placed with ${crowded}`;
  }
  return null;
}

/** Detects two replicas on one host while another host has none. */
function checkHostSpread(
  { nodes }: ShardMap,
  members: readonly { readonly node: string }[],
  unavailable: readonly string[],
): string | null {
  const hostOf = (id: string): string => nodes.find((node) => node.id === id)?.labels['host'] ?? `node ${id}`;
  const hosts = members.map(({ node }) => hostOf(node));
  const twice = hosts.find((host, i) => hosts.indexOf(host) !== i);
  const free = nodes.find(({ id }) => !unavailable.includes(id) && !hosts.includes(hostOf(id)));
  return twice === undefined || free === undefined ? null : `two replicas on host ${twice}, and none on ${free.id}`;
}

/** Checks the outcome of a completed reshard. */
export function checkReshardOutcome(reshard: Reshard, moves: readonly SlotMove[]): string | null {
  const { before, after, request } = reshard;
  if (after.shards.length !== request.shards)
    return `there are ${after.shards.length} shards, expected ${request.shards}`;
  for (const id of request.excludeShards) {
    const [had, has] = [slotsIn(before, id), slotsIn(after, id)];
    if (!equalSlots(had, has))
      return `${shardName(id)} is excluded, and has ${formatSlots(has)} instead of ${formatSlots(had)}`;
  }
  for (const { id, members, replicas } of after.shards) {
    if (request.replicas === null || request.excludeShards.includes(id)) continue;
    if (members.length !== request.replicas || replicas !== request.replicas)
      return `${shardName(id)} has ${members.length} of ${replicas} replicas, expected ${request.replicas}`;
  }
  const was = ownersOf(before);
  const changed = ownersOf(after).filter((owner, slot) => owner !== was[slot]).length;
  const moved = sum(moves.map(({ slots }) => countSlots(slots)));
  if (moved > changed) return `${moved} slots moved, ${changed} of them to a new owner`;
  return checkBalance(reshard, moves);
}

function checkBalance(reshard: Reshard, moves: readonly SlotMove[]): string | null {
  const { before, after, request } = reshard;
  const sizeOf = sizesOf(request);
  if (sizeOf !== null) {
    const free = before.shards.filter(({ id }) => !request.excludeShards.includes(id));
    const sizes = free.flatMap(({ slots }) => Array.from(eachSlot(slots), sizeOf));
    if (sum(sizes) > 0)
      return checkSizeBalance(
        reshard,
        moves,
        sizeOf,
        sizes.reduce((a, b) => Math.max(a, b), 0),
      );
    const ids = (map: ShardMap): string => map.shards.map(({ id }) => id).join();
    if (ids(before) === ids(after))
      return moves.length === 0 ? null : `no ${request.by} are held, and slots have moved`;
  }
  const shares = sharesOf(reshard, countSlots);
  const violation = checkShares([...shares.values()], 1);
  if (violation !== null) return violation;
  const moved = sum(moves.map(({ slots }) => countSlots(slots)));
  const needed = leastMoved([...shares.values()]);
  return moved > needed ? `${moved} slots moved, ${needed} needed` : null;
}

/** Returns the minimum number of slots to move for every shard to reach its ideal, rounded either way. */
function leastMoved(shares: readonly Share[]): number {
  const ideals = idealsOf(shares);
  const over = shares.map(({ before }, i) => Math.max(0, before - Math.ceil(ideals[i]! - EPSILON)));
  const short = shares.map(({ before }, i) => Math.max(0, Math.floor(ideals[i]! + EPSILON) - before));
  return Math.max(sum(over), sum(short));
}

/** Returns slot sizes from the command's statistics, or null for a reshard by slots. */
function sizesOf({ by, figures }: ReshardCommand): ((slot: number) => number) | null {
  if (by === 'slots' || figures === null) return null;
  const sizes = new Map<number, number>();
  for (const slot of eachSlot(figures.slots)) sizes.set(slot, figures[by][sizes.size]!);
  return (slot) => sizes.get(slot) ?? 0;
}

/** Returns the shares of the shards that are not excluded. */
function sharesOf({ before, after, request }: Reshard, measure: (slots: SlotRanges) => number): Map<GroupId, Share> {
  const ids = new Set([...before.shards, ...after.shards].map(({ id }) => id));
  const shares = new Map<GroupId, Share>();
  for (const id of ids) {
    if (request.excludeShards.includes(id)) continue;
    const now = shardOf(after, id);
    const [had, has] = [measure(slotsIn(before, id)), measure(slotsIn(after, id))];
    const stays = now !== undefined;
    shares.set(id, { name: shardName(id), weight: now?.weight ?? 0, stays, before: had, after: has });
  }
  return shares;
}

function checkSizeBalance(
  reshard: Reshard,
  moves: readonly SlotMove[],
  sizeOf: (slot: number) => number,
  largest: number,
): string | null {
  const shares = sharesOf(reshard, (slots) => sum(Array.from(eachSlot(slots), sizeOf)));
  const all = [...shares.values()];
  const violation = checkShares(all, largest);
  if (violation !== null) return violation;
  const ideals = idealsOf(all);
  const over = new Map([...shares.keys()].map((id, i) => [id, all[i]!.after - ideals[i]!]));
  for (const { from, to, slots, split } of moves) {
    if (shares.get(from)?.stays !== true) continue;
    const more = over.get(to)! - over.get(from)!;
    for (const slot of eachSlot(slots)) {
      const size = sizeOf(slot);
      if (size === 0 && split) continue;
      if (size === 0) return `slot ${slot} of ${shardName(from)} holds no ${reshard.request.by}, and has moved`;
      if (size < more - EPSILON)
        return (
          `slot ${slot} of ${size} has moved from s${from} to s${to}, ` +
          `now ${more.toFixed(3)} further above its share`
        );
    }
  }
  return null;
}

type BalanceRow = NonNullable<PlanView['balance']>[number];

/** Checks that a dry run's preview satisfies the request. */
export function checkDryRun({ shards, by = 'slots', weights = {} }: ReshardRequest, view: PlanView): string | null {
  if (view.state !== 'planned') return `it is ${view.state}`;
  const retired = view.retired_shards ?? [];
  const rows = view.balance ?? [];
  const stay = rows.filter(({ shard }) => !retired.includes(shard));
  if (stay.length !== shards) return `${stay.length} shards are left, expected ${shards}`;
  for (const count of [(row: BalanceRow) => row.slots_before, (row: BalanceRow) => row.slots_after])
    if (sum(rows.map(count)) !== SLOT_COUNT) return `shares come to ${sum(rows.map(count))} slots`;
  const moved = rows.find(({ excluded, slots_before, slots_after }) => excluded && slots_before !== slots_after);
  if (moved !== undefined) return `${moved.shard} is excluded, and would have ${moved.slots_after} slots`;
  const other = stay.find(({ shard, weight }) => weight !== (weights[shard] ?? weight));
  if (other !== undefined) return `${other.shard} has weight ${other.weight}, not ${weights[other.shard]}`;
  const free = rows.filter(({ excluded }) => !excluded);
  const shareOf = ({ shard, weight }: BalanceRow, before: number | null, after: number | null): Share => {
    return { name: shard, weight, stays: !retired.includes(shard), before: before ?? 0, after: after ?? 0 };
  };
  const sizes = free.map((row) =>
    by === 'keys' ? shareOf(row, row.keys_before, row.keys_after) : shareOf(row, row.bytes_before, row.bytes_after),
  );
  const bySize = by !== 'slots' && sum(sizes.map(({ before }) => before)) > 0;
  if (bySize) return checkShares(sizes, Number.POSITIVE_INFINITY);
  const same = retired.length === 0 && (view.new_shards ?? []).length === 0;
  if (by !== 'slots' && same) return view.moves.length === 0 ? null : `no ${by} are held, and slots would move`;
  return checkShares(
    free.map((row) => shareOf(row, row.slots_before, row.slots_after)),
    1,
  );
}
