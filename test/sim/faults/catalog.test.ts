import { describe, expect, it } from 'vitest';
import { SimRandom } from '../../support/random.js';
import { drawFaults, type Fault } from './catalog.js';

const drawn = Array.from({ length: 2_000 }, (_, seed) => drawFaults(new SimRandom(seed).fork('faults')));
const withFault = (fault: Fault): Set<Fault>[] => drawn.filter((faults) => faults.has(fault));
const HARMS: readonly Fault[] = ['rot', 'wipe', 'old_copy'];
const harmsOf = (faults: ReadonlySet<Fault>): Fault[] => HARMS.filter((harm) => faults.has(harm));

describe('drawFaults', () => {
  it('always draws at least one fault', () => {
    expect(drawn.every((faults) => faults.size > 0)).toBe(true);
  });

  it('combines membership changes with at most one kind of disk loss, and only if enabled', () => {
    const harmed = withFault('members_harm');
    expect(harmed.length).toBeGreaterThan(100);
    expect(harmed.every((faults) => faults.has('members') && harmsOf(faults).length === 1)).toBe(true);
    expect(new Set(harmed.flatMap(harmsOf))).toEqual(new Set(HARMS));
    const unharmed = withFault('members').filter((faults) => !faults.has('members_harm'));
    expect(unharmed.length).toBeGreaterThan(100);
    expect(unharmed.flatMap(harmsOf)).toEqual([]);
  });

  it('usually omits constant slot moves when automatic balancing is on', () => {
    const balanced = withFault('auto_balance');
    const still = balanced.filter((faults) => !faults.has('shuttle'));
    expect(still.length).toBeGreaterThan(balanced.length / 2);
    expect(balanced.some((faults) => faults.has('shuttle'))).toBe(true);
    // These faults need slot moves.
    for (const fault of ['haste', 'oust', 'hang_up', 'torn_page', 'late_install', 'late_step', 'heir'] as const)
      expect(withFault(fault).every((faults) => faults.has('shuttle'))).toBe(true);
  });
});
