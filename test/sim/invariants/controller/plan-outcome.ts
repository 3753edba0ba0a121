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
 *                  An empty store is balanced by slots, and only if shards are added or removed.
 *
 * Dry runs are held to the same rules, as far as their response shows.
 */
import type { PlanView, ReshardRequest } from '../../../../src/kv/api/index.js';
import type { GroupId } from '../../../../src/raft/index.js';
import {
  type CheckedCommand,
  countSlots,
  eachSlot,
  equalSlots,
  formatSlots,
  NO_SLOTS,
  type PlanMove,
  type ShardMap,
  SLOT_COUNT,
  type SlotMove,
  type SlotRanges,
  shardName,
  subtractSlots,
} from '../../../../src/shardctrl/index.js';

export type ReshardCommand = Extract<CheckedCommand, { kind: 'reshard' }>;

/** A shard's amount of the balanced quantity before and after the plan. */
export interface Party {
  readonly name: string;
  readonly weight: number;
  /** False if the shard is retired. */
  readonly stays: boolean;
  readonly before: number;
  readonly after: number;
}

/** Tolerance for floating-point error. */
const HAIR = 1e-6;

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0);

/** Returns each shard's ideal share, in the order given. */
function idealsOf(parties: readonly Party[]): number[] {
  const total = sum(parties.map(({ before }) => before));
  const weights = sum(parties.map(({ stays, weight }) => (stays ? weight : 0)));
  return parties.map(({ stays, weight }) => (stays ? (total * weight) / weights : 0));
}

/** `within` is the allowed distance from the ideal. */
export function sharesFault(parties: readonly Party[], within: number): string | null {
  const ideals = idealsOf(parties);
  for (const [i, { name, stays, before, after }] of parties.entries()) {
    const ideal = ideals[i]!;
    const share = `${name} had ${before} and has ${after}, its share is ${ideal.toFixed(3)}`;
    if (!stays && after !== 0) return `${name} is retired but keeps ${after}`;
    if (Math.abs(after - ideal) > within + HAIR) return `${share}: more than ${within} from it`;
    if (before > ideal + HAIR && after > before + HAIR) return `${share}: it has taken`;
    if (before < ideal - HAIR && after < before - HAIR) return `${share}: it has given`;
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
export function sourcesFault(before: ShardMap, moves: readonly SlotMove[]): string | null {
  const left = new Map(before.shards.map(({ id, slots }) => [id, slots]));
  for (const { from, slots } of moves) {
    const owned = left.get(from) ?? NO_SLOTS;
    const foreign = subtractSlots(slots, owned);
    if (foreign.length > 0) return `${shardName(from)} is to give ${formatSlots(foreign)}, which it does not have`;
    left.set(from, subtractSlots(owned, slots));
  }
  return null;
}

export function ownersFault(
  before: ShardMap,
  after: ShardMap,
  moves: readonly Pick<PlanMove, 'from' | 'to' | 'moved'>[],
): string | null {
  const due = ownersOf(before);
  for (const { from, to, moved } of moves) {
    for (const slot of eachSlot(moved)) {
      if (due[slot] !== from) return `slot ${slot} has moved from ${shardName(from)}, it was with s${due[slot]}`;
      due[slot] = to;
    }
  }
  const found = ownersOf(after);
  const slot = found.findIndex((owner, at) => owner !== due[at]);
  return slot < 0 ? null : `slot ${slot} is with s${found[slot]}, by its moves it is with s${due[slot]}`;
}

/** Checks that shard `to` owns all of the slots. */
export function arrivedFault(after: ShardMap, slots: SlotRanges, to: GroupId): string | null {
  const owners = ownersOf(after);
  for (const slot of eachSlot(slots))
    if (owners[slot] !== to) return `slot ${slot} should be with ${shardName(to)}, but is with s${owners[slot]}`;
  return null;
}

export interface Reshard {
  readonly before: ShardMap;
  readonly after: ShardMap;
  readonly asked: ReshardCommand;
}

const shardOf = ({ shards }: ShardMap, id: GroupId) => shards.find((shard) => shard.id === id);
const slotsIn = (map: ShardMap, id: GroupId): SlotRanges => shardOf(map, id)?.slots ?? NO_SLOTS;

/** Checks the weights and the placement of new shards at the start of a reshard. */
export function begunFault({ before, after, asked }: Reshard): string | null {
  const wanted = new Map([...before.shards.map(({ id, weight }) => [id, weight] as const), ...asked.weights]);
  for (const { id, weight, members } of after.shards) {
    const due = wanted.get(id) ?? 1;
    if (weight !== due) return `${shardName(id)} has weight ${weight}, not ${due}`;
    if (shardOf(before, id) !== undefined) continue;
    const wrong = members.find(({ node }) => asked.excludeNodes.includes(node));
    if (wrong !== undefined) return `${shardName(id)} is placed on ${wrong.node}, which is excluded`;
    const barred = [...asked.excludeNodes, ...asked.downNodes, ...before.draining];
    const down = members.find(({ node }) => asked.downNodes.includes(node));
    const spare = before.nodes.find((one) => !barred.includes(one.id) && members.every(({ node }) => node !== one.id));
    if (down !== undefined && spare !== undefined)
      return `${shardName(id)} is placed on ${down.node}, which is down, instead of ${spare.id}`;
    const crowded = crowdFault(before, members, barred);
    if (crowded !== null) return `${shardName(id)} is placed with ${crowded}`;
  }
  return null;
}

/** Detects two replicas on one host while another host has none. */
function crowdFault(
  { nodes }: ShardMap,
  members: readonly { readonly node: string }[],
  barred: readonly string[],
): string | null {
  const hostOf = (id: string): string => nodes.find((node) => node.id === id)?.labels['host'] ?? `node ${id}`;
  const hosts = members.map(({ node }) => hostOf(node));
  const twice = hosts.find((host, i) => hosts.indexOf(host) !== i);
  const free = nodes.find(({ id }) => !barred.includes(id) && !hosts.includes(hostOf(id)));
  return twice === undefined || free === undefined ? null : `two replicas on host ${twice}, and none on ${free.id}`;
}

/** Checks the outcome of a completed reshard. */
export function reshardFault(reshard: Reshard, moves: readonly SlotMove[]): string | null {
  const { before, after, asked } = reshard;
  if (after.shards.length !== asked.shards) return `there are ${after.shards.length} shards, expected ${asked.shards}`;
  for (const id of asked.excludeShards) {
    const [had, has] = [slotsIn(before, id), slotsIn(after, id)];
    if (!equalSlots(had, has))
      return `${shardName(id)} is excluded, and has ${formatSlots(has)} instead of ${formatSlots(had)}`;
  }
  const was = ownersOf(before);
  const changed = ownersOf(after).filter((owner, slot) => owner !== was[slot]).length;
  const moved = sum(moves.map(({ slots }) => countSlots(slots)));
  if (moved > changed) return `${moved} slots moved, ${changed} of them to a new owner`;
  return evenFault(reshard, moves);
}

function evenFault(reshard: Reshard, moves: readonly SlotMove[]): string | null {
  const { before, after, asked } = reshard;
  const sizeOf = sizesOf(asked);
  if (sizeOf !== null) {
    const free = before.shards.filter(({ id }) => !asked.excludeShards.includes(id));
    const sizes = free.flatMap(({ slots }) => Array.from(eachSlot(slots), sizeOf));
    if (sum(sizes) > 0)
      return sizesFault(
        reshard,
        moves,
        sizeOf,
        sizes.reduce((a, b) => Math.max(a, b), 0),
      );
    const ids = (map: ShardMap): string => map.shards.map(({ id }) => id).join();
    if (ids(before) === ids(after)) return moves.length === 0 ? null : `no ${asked.by} are held, and slots have moved`;
  }
  const parties = partiesOf(reshard, countSlots);
  const wrong = sharesFault([...parties.values()], 1);
  if (wrong !== null) return wrong;
  const moved = sum(moves.map(({ slots }) => countSlots(slots)));
  const needed = leastMoved([...parties.values()]);
  return moved > needed ? `${moved} slots moved, ${needed} needed` : null;
}

/** Returns the minimum number of slots to move for every shard to reach its ideal, rounded either way. */
function leastMoved(parties: readonly Party[]): number {
  const ideals = idealsOf(parties);
  const over = parties.map(({ before }, i) => Math.max(0, before - Math.ceil(ideals[i]! - HAIR)));
  const short = parties.map(({ before }, i) => Math.max(0, Math.floor(ideals[i]! + HAIR) - before));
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
function partiesOf({ before, after, asked }: Reshard, measure: (slots: SlotRanges) => number): Map<GroupId, Party> {
  const ids = new Set([...before.shards, ...after.shards].map(({ id }) => id));
  const parties = new Map<GroupId, Party>();
  for (const id of ids) {
    if (asked.excludeShards.includes(id)) continue;
    const now = shardOf(after, id);
    const [had, has] = [measure(slotsIn(before, id)), measure(slotsIn(after, id))];
    const stays = now !== undefined;
    parties.set(id, { name: shardName(id), weight: now?.weight ?? 0, stays, before: had, after: has });
  }
  return parties;
}

function sizesFault(
  reshard: Reshard,
  moves: readonly SlotMove[],
  sizeOf: (slot: number) => number,
  largest: number,
): string | null {
  const parties = partiesOf(reshard, (slots) => sum(Array.from(eachSlot(slots), sizeOf)));
  const all = [...parties.values()];
  const wrong = sharesFault(all, largest);
  if (wrong !== null) return wrong;
  const ideals = idealsOf(all);
  const over = new Map([...parties.keys()].map((id, i) => [id, all[i]!.after - ideals[i]!]));
  for (const { from, to, slots } of moves) {
    if (parties.get(from)?.stays !== true) continue;
    const more = over.get(to)! - over.get(from)!;
    for (const slot of eachSlot(slots)) {
      const size = sizeOf(slot);
      if (size === 0) return `slot ${slot} of ${shardName(from)} holds no ${reshard.asked.by}, and has moved`;
      if (size < more - HAIR)
        return `slot ${slot} of ${size} has moved from s${from} to s${to}, now ${more.toFixed(3)} further above its share`;
    }
  }
  return null;
}

type BalanceRow = NonNullable<PlanView['balance']>[number];

/** Checks that a dry run's preview satisfies the request. */
export function shownFault({ shards, by = 'slots', weights = {} }: ReshardRequest, view: PlanView): string | null {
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
  const party = ({ shard, weight }: BalanceRow, before: number | null, after: number | null): Party => {
    return { name: shard, weight, stays: !retired.includes(shard), before: before ?? 0, after: after ?? 0 };
  };
  const sizes = free.map((row) =>
    by === 'keys' ? party(row, row.keys_before, row.keys_after) : party(row, row.bytes_before, row.bytes_after),
  );
  const bySize = by !== 'slots' && sum(sizes.map(({ before }) => before)) > 0;
  if (bySize) return sharesFault(sizes, Number.POSITIVE_INFINITY);
  const same = retired.length === 0 && (view.new_shards ?? []).length === 0;
  if (by !== 'slots' && same) return view.moves.length === 0 ? null : `no ${by} are held, and slots would move`;
  return sharesFault(
    free.map((row) => party(row, row.slots_before, row.slots_after)),
    1,
  );
}
