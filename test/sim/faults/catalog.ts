/**
 * Lists all faults and draws the subset for a seed. This is swarm testing (Groce et al., ISSTA 2012): enabling
 * everything at once would hide bugs that need only a few faults. See docs/design/simulator.md for an overview.
 */

import { Method } from '../../../src/kv/cluster/rpc/typed-rpc.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import type { NetworkFaults } from '../../support/network.ts';
import { requestedMethod } from '../../support/transport/rpc-frames.ts';
import { tornPage } from './migration/torn-pages.ts';

export const FAULTS = [
  'kill',
  'power_cut',
  'all_down',
  'quick_restart',
  'leader_isolation',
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
  'corruption',
  'wipe',
  'client_loss',
  'wall_jump',
  'clock_rate',
  'reshard',
  'plan_control',
  'slot_moves',
  'leader_transfer',
  'migration_traffic',
  'controller_transfer',
  'copy_reset',
  'torn_page',
  'membership',
  'disk_rollback',
  'mid_step_crash',
  'read_flood',
  'late_install',
  'plan_options',
  'auto_balance',
  'membership_disk_loss',
  'replayed_step',
  'isolated_candidate',
  'deposed_leader_read',
  'message_drop',
  'restarted_leader',
  'joint_partition',
  'lost_response',
  'address_takeover',
  'verify',
  'address_change',
  'engine_failure',
  'late_request',
  'controller_outage',
  'graceful_stop',
  'rolling_upgrade',
  'disk_replacement',
  'splits',
  'txn_messages',
  'txn_interruption',
  'scheduled_verify',
  'slow_member',
  'reversal',
] as const;
export type Fault = (typeof FAULTS)[number];

/** Faults that share one random timer. The others are continuous, event-triggered or have their own timer. */
export const TIMED_FAULTS: readonly Fault[] = [
  'kill',
  'power_cut',
  'all_down',
  'quick_restart',
  'pause',
  'partition',
  'one_way',
  'bridge',
  'wall_jump',
  'reshard',
  'disk_stall',
  'disk_full',
  'sync_failure',
  'corruption',
  'wipe',
];

/** See migration/triggered-faults.ts. */
const MOVE_TRIGGERED: readonly Fault[] = ['migration_traffic', 'controller_transfer', 'copy_reset'];

/** Faults that depose leaders or heal other faults' partitions. */
const DISTURBS_SNAPSHOT_RACE: readonly Fault[] = [
  'kill',
  'power_cut',
  'all_down',
  'quick_restart',
  'pause',
  'partition',
  'one_way',
  'bridge',
  'disk_stall',
  'late_sync',
  'leader_transfer',
];

const DISTURBS_LEADER_ISOLATION: readonly Fault[] = ['snapshot_race', 'late_sync'];

/**
 * Faults drawn from a separate stream, each with its own probability. Append new faults here: seeds that do not draw
 * them stay unchanged.
 */
const INDEPENDENT_FAULTS: ReadonlyMap<Fault, number> = new Map([
  ['disk_rollback', 0.15],
  ['mid_step_crash', 0.25],
  ['read_flood', 0.1],
  ['membership', 0.3],
  ['late_install', 0.12],
  ['plan_options', 0.25],
  ['auto_balance', 0.15],
  ['membership_disk_loss', 0.4],
  ['replayed_step', 0.2],
  ['isolated_candidate', 0.15],
  ['deposed_leader_read', 0.15],
  ['message_drop', 0.15],
  ['restarted_leader', 0.12],
  ['joint_partition', 0.2],
  ['lost_response', 0.25],
  ['verify', 0.2],
  ['address_change', 0.15],
  ['engine_failure', 0.12],
  ['late_request', 0.2],
  ['controller_outage', 0.1],
  ['graceful_stop', 0.25],
  ['rolling_upgrade', 0.25],
  ['disk_replacement', 0.25],
  ['splits', 0.4],
  ['txn_messages', 0.6],
  ['txn_interruption', 0.35],
  ['address_takeover', 0.4],
  ['scheduled_verify', 0.25],
  ['slow_member', 0.25],
  ['reversal', 0.25],
]);

/** Faults that would heal a joint partition, or react to the same membership change. */
const DISTURBS_JOINT_PARTITION: readonly Fault[] = [
  'partition',
  'one_way',
  'bridge',
  'leader_isolation',
  'deposed_leader_read',
  'message_drop',
  'isolated_candidate',
  'late_sync',
  'txn_interruption',
];

/** A controller outage needs shard leaders that stay in place and connected. */
const DISTURBS_CONTROLLER_OUTAGE: readonly Fault[] = [
  ...DISTURBS_SNAPSHOT_RACE,
  'slow_member',
  'leader_isolation',
  'deposed_leader_read',
  'engine_failure',
  'restarted_leader',
  'mid_step_crash',
  'message_drop',
  'address_change',
  'joint_partition',
  'isolated_candidate',
  'graceful_stop',
  'splits',
  'txn_interruption',
];

/** Faults that lose data permanently. */
const DISK_LOSSES = ['corruption', 'wipe', 'disk_rollback'] as const;

export const losesData = (faults: ReadonlySet<Fault>): boolean =>
  faults.has('disk_replacement') || DISK_LOSSES.some((fault) => faults.has(fault));

/** Faults that keep slots or leaderships moving. */
const DISTURBS_AUTO_BALANCE: readonly Fault[] = [
  'slot_moves',
  ...MOVE_TRIGGERED,
  'torn_page',
  'late_rpc',
  'late_install',
  'replayed_step',
  'restarted_leader',
  'leader_transfer',
  'leader_isolation',
  'all_down',
  'splits',
  'txn_interruption',
  'reversal',
];

/** Draws a non-empty set of faults, adding prerequisites and removing conflicting faults. */
export function drawFaults(seed: number): Set<Fault> {
  const random = new SeededRandom(seed).fork('faults');
  const density = random.between(0.15, 0.5);
  const faults = new Set(FAULTS.filter((fault) => !INDEPENDENT_FAULTS.has(fault) && random.chance(density)));
  // Torn pages excuse digest mismatches, which most seeds should treat as bugs.
  if (random.chance(0.5)) faults.delete('torn_page');
  const moveTriggered = MOVE_TRIGGERED.some((fault) => faults.has(fault));
  // Replayed requests are most dangerous right after a copy or an abort.
  if (moveTriggered && random.chance(0.4)) faults.add('late_rpc');
  if (moveTriggered || faults.has('torn_page'))
    for (const needed of ['slot_moves', 'leader_transfer'] as const) faults.add(needed);
  // Most interesting failures, and all replayed move commands, need slot moves.
  if (faults.has('late_rpc') || random.chance(0.6)) faults.add('slot_moves');
  // Without transfers, one node may lead every group and migrations never cross the network.
  if (faults.has('late_rpc') || random.chance(0.3)) faults.add('leader_transfer');
  if (random.chance(0.25)) faults.add('leader_isolation');
  // Figure 8 needs uncompacted logs and partitions that no other fault heals.
  if (faults.has('leader_isolation')) for (const other of DISTURBS_LEADER_ISOLATION) faults.delete(other);
  // A snapshot race needs a stable leader and an undisturbed partition for several seconds.
  if (faults.has('snapshot_race') && random.chance(0.5))
    for (const fault of DISTURBS_SNAPSHOT_RACE) faults.delete(fault);
  // These take a node out permanently, which rules out many other failures.
  for (const final of ['corruption', 'wipe'] as const) if (random.chance(0.6)) faults.delete(final);
  const independent = random.fork('later');
  for (const [fault, probability] of INDEPENDENT_FAULTS) if (independent.chance(probability)) faults.add(fault);
  if (faults.has('joint_partition')) {
    faults.add('membership');
    for (const fault of DISTURBS_JOINT_PARTITION) faults.delete(fault);
  }
  // During membership changes a shard may have no replica to spare, so disk loss needs `membership_disk_loss`, which
  // restricts the changes. One kind of loss is enough, since a damaged node is spared the others.
  if (!faults.has('membership')) faults.delete('membership_disk_loss');
  // Address changes would leave a joining node with dead seed addresses.
  else for (const fault of [...DISK_LOSSES, 'disk_replacement', 'address_change'] as const) faults.delete(fault);
  if (faults.has('rolling_upgrade')) faults.delete('disk_replacement');
  // A node with any other loss would stay damaged, and no disk could be wiped.
  if (faults.has('disk_replacement')) for (const fault of DISK_LOSSES) faults.delete(fault);
  if (faults.has('membership_disk_loss')) faults.add(independent.fork('harm').pick(DISK_LOSSES));
  // Automatic balancing waits until no plan runs and a leader has observed the load for a while.
  if (faults.has('auto_balance') && independent.fork('rest').chance(0.6))
    for (const fault of DISTURBS_AUTO_BALANCE) faults.delete(fault);
  // Only abandoned rounds leave stale steps and change cursors behind, and delaying an Install needs moves between
  // nodes.
  if (faults.has('replayed_step') || faults.has('restarted_leader')) faults.add('late_install');
  if (faults.has('late_install')) for (const needed of ['slot_moves', 'leader_transfer'] as const) faults.add(needed);
  if (faults.has('controller_outage')) {
    faults.add('slot_moves');
    for (const fault of DISTURBS_CONTROLLER_OUTAGE) faults.delete(fault);
  }
  // Finalization needs a response from every node.
  if (DISK_LOSSES.some((fault) => faults.has(fault))) faults.delete('rolling_upgrade');
  if (faults.size === 0) faults.add('kill');
  return faults;
}

/** Requests that the plan driver retries, so the network may also replay them much later. */
const REPLAYED: ReadonlySet<number> = new Set([
  Method.SlotCommand,
  Method.Page,
  Method.CutOver,
  Method.OwnershipHint,
  Method.Members,
]);
const REPEATED: ReadonlySet<number> = new Set([...REPLAYED, Method.Copy]);

const isOneOf = (methods: ReadonlySet<number>, method: number | null): boolean =>
  method !== null && methods.has(method);

export function networkFaults(faults: ReadonlySet<Fault>, r: SeededRandom): Partial<NetworkFaults> {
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
      return isOneOf(REPLAYED, method) ? method : null;
    },
  };
}
