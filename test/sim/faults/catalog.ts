/**
 * Lists all faults and draws the subset for a seed. This is swarm testing (Groce et al., ISSTA 2012): enabling
 * everything at once would hide bugs that need only a few faults. See docs/design/simulator.md for an overview.
 */
import { Method } from '../../../src/kv/rpc/typed-rpc.js';
import type { NetworkFaults } from '../../support/network.js';
import type { SimRandom } from '../../support/random.js';
import { requestedMethod } from '../../support/rpc-frames.js';
import { tornPage } from './migration/torn-pages.js';

export const FAULTS = [
  'kill',
  'power_cut',
  'all_down',
  'bounce',
  'coup',
  'pause',
  'partition',
  'one_way',
  'bridge',
  'loss',
  'duplicate',
  'reorder',
  'late_rpc',
  'reset',
  'slow_network',
  'slow_disk',
  'disk_stall',
  'late_sync',
  'snapshot_race',
  'disk_full',
  'sync_failure',
  'rot',
  'wipe',
  'client_loss',
  'wall_jump',
  'clock_rate',
  'reshard',
  'steer',
  'shuttle',
  'transfer',
  'haste',
  'oust',
  'hang_up',
  'torn_page',
  'members',
  'old_copy',
  'mid_step',
  'read_flood',
  'late_install',
  'plan_options',
  'auto_balance',
  'members_harm',
  'late_step',
  'stillborn',
  'doubt',
  'muffle',
  'heir',
  'rift',
  'lost_answer',
  'audit',
  'relocation',
  'engine_failure',
  'late_request',
  'headless',
  'stop',
] as const;
export type Fault = (typeof FAULTS)[number];

/** Faults that share one random timer. The others are continuous, event-triggered or have their own timer. */
export const STRIKES: readonly Fault[] = [
  'kill',
  'power_cut',
  'all_down',
  'bounce',
  'pause',
  'partition',
  'one_way',
  'bridge',
  'wall_jump',
  'reshard',
  'disk_stall',
  'disk_full',
  'sync_failure',
  'rot',
  'wipe',
];

/** See migration/triggered-faults.ts. */
const AMBUSHES: readonly Fault[] = ['haste', 'oust', 'hang_up'];

/** Faults that depose leaders or heal other faults' partitions. */
const ENDS_A_RACE: readonly Fault[] = [
  'kill',
  'power_cut',
  'all_down',
  'bounce',
  'pause',
  'partition',
  'one_way',
  'bridge',
  'disk_stall',
  'late_sync',
  'transfer',
];

const SPOILS_A_COUP: readonly Fault[] = ['snapshot_race', 'late_sync'];

/**
 * Faults drawn from a separate stream, each with its own probability. Append new faults here: seeds that do not draw
 * them stay unchanged.
 */
const LATER: ReadonlyMap<Fault, number> = new Map([
  ['old_copy', 0.15],
  ['mid_step', 0.25],
  ['read_flood', 0.1],
  ['members', 0.3],
  ['late_install', 0.12],
  ['plan_options', 0.25],
  ['auto_balance', 0.15],
  ['members_harm', 0.4],
  ['late_step', 0.2],
  ['stillborn', 0.15],
  ['doubt', 0.15],
  ['muffle', 0.15],
  ['heir', 0.12],
  ['rift', 0.2],
  ['lost_answer', 0.25],
  ['audit', 0.2],
  ['relocation', 0.15],
  ['engine_failure', 0.12],
  ['late_request', 0.2],
  ['headless', 0.1],
  ['stop', 0.25],
]);

/** Faults that would heal a joint partition, or react to the same membership change. */
const CLOSES_A_RIFT: readonly Fault[] = [
  'partition',
  'one_way',
  'bridge',
  'coup',
  'doubt',
  'muffle',
  'stillborn',
  'late_sync',
];

/** A controller outage needs shard leaders that stay in place and connected. */
const UNSEATS_SHARDS: readonly Fault[] = [
  ...ENDS_A_RACE,
  'coup',
  'doubt',
  'engine_failure',
  'heir',
  'mid_step',
  'muffle',
  'relocation',
  'rift',
  'stillborn',
  'stop',
];

/** Faults that lose data permanently. */
const HARMS = ['rot', 'wipe', 'old_copy'] as const;

/** Faults that keep slots or leaderships moving. */
const RESTLESS: readonly Fault[] = [
  'shuttle',
  ...AMBUSHES,
  'torn_page',
  'late_rpc',
  'late_install',
  'late_step',
  'heir',
  'transfer',
  'coup',
  'all_down',
];

/** Draws a non-empty set of faults, adding prerequisites and removing conflicting faults. */
export function drawFaults(random: SimRandom): Set<Fault> {
  const density = random.between(0.15, 0.5);
  const faults = new Set(FAULTS.filter((fault) => !LATER.has(fault) && random.chance(density)));
  // Torn pages excuse digest mismatches, which most seeds should treat as bugs.
  if (random.chance(0.5)) faults.delete('torn_page');
  const ambushed = AMBUSHES.some((fault) => faults.has(fault));
  // Replayed requests are most dangerous right after a copy or an abort.
  if (ambushed && random.chance(0.4)) faults.add('late_rpc');
  if (ambushed || faults.has('torn_page')) for (const needed of ['shuttle', 'transfer'] as const) faults.add(needed);
  // Most interesting failures, and all replayed move commands, need slot moves.
  if (faults.has('late_rpc') || random.chance(0.6)) faults.add('shuttle');
  // Without transfers, one node may lead every group and migrations never cross the network.
  if (faults.has('late_rpc') || random.chance(0.3)) faults.add('transfer');
  if (random.chance(0.25)) faults.add('coup');
  // Figure 8 needs uncompacted logs and partitions that no other fault heals.
  if (faults.has('coup')) for (const other of SPOILS_A_COUP) faults.delete(other);
  // A snapshot race needs a stable leader and an undisturbed partition for several seconds.
  if (faults.has('snapshot_race') && random.chance(0.5)) for (const fault of ENDS_A_RACE) faults.delete(fault);
  // These take a node out permanently, which rules out many other failures.
  for (const final of ['rot', 'wipe'] as const) if (random.chance(0.6)) faults.delete(final);
  const later = random.fork('later');
  for (const [fault, probability] of LATER) if (later.chance(probability)) faults.add(fault);
  if (faults.has('rift')) {
    faults.add('members');
    for (const fault of CLOSES_A_RIFT) faults.delete(fault);
  }
  // During membership changes a shard may have no replica to spare, so disk loss needs `membership_disk_loss`, which
  // restricts the changes. One kind of loss is enough, since a damaged node is spared the others.
  if (!faults.has('members')) faults.delete('members_harm');
  // Address changes would leave a joining node with dead seed addresses.
  else for (const fault of [...HARMS, 'relocation'] as const) faults.delete(fault);
  if (faults.has('members_harm')) faults.add(later.fork('harm').pick(HARMS));
  // Automatic balancing waits until no plan runs and a leader has observed the load for a while.
  if (faults.has('auto_balance') && later.fork('rest').chance(0.6)) for (const fault of RESTLESS) faults.delete(fault);
  // Only abandoned rounds leave stale steps and change cursors behind, and delaying an Install needs moves between
  // nodes.
  if (faults.has('late_step') || faults.has('heir')) faults.add('late_install');
  if (faults.has('late_install')) for (const needed of ['shuttle', 'transfer'] as const) faults.add(needed);
  if (faults.has('headless')) {
    faults.add('shuttle');
    for (const fault of UNSEATS_SHARDS) faults.delete(fault);
  }
  if (faults.size === 0) faults.add('kill');
  return faults;
}

/** Requests that the plan driver retries, so the network may also replay them much later. */
const RECALLED: ReadonlySet<number> = new Set([
  Method.SlotCommand,
  Method.Page,
  Method.CutOver,
  Method.OwnershipHint,
  Method.Members,
]);
const REPEATED: ReadonlySet<number> = new Set([...RECALLED, Method.Copy]);

const isOneOf = (methods: ReadonlySet<number>, method: number | null): boolean =>
  method !== null && methods.has(method);

export function networkFaults(faults: ReadonlySet<Fault>, r: SimRandom): Partial<NetworkFaults> {
  return {
    delayMinMs: 0.1,
    delayMaxMs: faults.has('slow_network') ? r.between(5, 60) : r.between(0.3, 3),
    loss: faults.has('loss') ? r.between(0.001, 0.08) : 0,
    duplicate: faults.has('duplicate') ? r.between(0.01, 0.2) : 0,
    reorder: faults.has('reorder') ? r.between(0.005, 0.1) : 0,
    reset: faults.has('reset') ? r.between(0.0005, 0.01) : 0,
    held: faults.has('late_rpc') ? r.between(0, 0.2) : 0,
    late: faults.has('late_rpc') ? r.between(0.3, 0.9) : 0,
    lateMs: r.pick([4_000, 20_000, 60_000]),
    torn: faults.has('torn_page') ? r.between(0.05, 0.3) : 0,
    tear: tornPage,
    repeatable: (frame) => isOneOf(REPEATED, requestedMethod(frame)),
    // Grouped by method, so that frequent pages do not crowd out rarer commands.
    replayKind: (frame) => {
      const method = requestedMethod(frame);
      return isOneOf(RECALLED, method) ? method : null;
    },
  };
}
