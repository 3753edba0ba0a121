import { describe, expect, it } from 'vitest';
import { SimRandom } from '../../support/random.js';
import { drawFaults, type Fault } from './catalog.js';

const drawn = Array.from({ length: 2_000 }, (_, seed) => drawFaults(new SimRandom(seed).fork('faults')));
const withFault = (fault: Fault): Set<Fault>[] => drawn.filter((faults) => faults.has(fault));
const DISK_LOSSES: readonly Fault[] = ['corruption', 'wipe', 'disk_rollback'];
const diskLossesOf = (faults: ReadonlySet<Fault>): Fault[] => DISK_LOSSES.filter((diskFault) => faults.has(diskFault));

describe('drawFaults', () => {
  it('always draws at least one fault', () => {
    expect(drawn.every((faults) => faults.size > 0)).toBe(true);
  });

  it('combines membership changes with at most one kind of disk loss, and only if enabled', () => {
    const withLoss = withFault('membership_disk_loss');
    expect(withLoss.length).toBeGreaterThan(100);
    expect(withLoss.every((faults) => faults.has('membership') && diskLossesOf(faults).length === 1)).toBe(true);
    expect(new Set(withLoss.flatMap(diskLossesOf))).toEqual(new Set(DISK_LOSSES));
    const withoutLoss = withFault('membership').filter((faults) => !faults.has('membership_disk_loss'));
    expect(withoutLoss.length).toBeGreaterThan(100);
    expect(withoutLoss.flatMap(diskLossesOf)).toEqual([]);
  });

  it('usually omits constant slot moves when automatic balancing is on', () => {
    const balanced = withFault('auto_balance');
    const still = balanced.filter((faults) => !faults.has('slot_moves'));
    expect(still.length).toBeGreaterThan(balanced.length / 2);
    expect(balanced.some((faults) => faults.has('slot_moves'))).toBe(true);
    // These faults need slot moves.
    for (const fault of [
      'migration_traffic',
      'controller_transfer',
      'copy_reset',
      'torn_page',
      'late_install',
      'replayed_step',
      'restarted_leader',
    ] as const)
      expect(withFault(fault).every((faults) => faults.has('slot_moves'))).toBe(true);
  });
});
