/** Registry of nemeses. */
import { familyOf, matchesName } from '../monitor/journal.ts';
import { CLOCKS } from './clock.ts';
import { COORDINATORS } from './coordinator.ts';
import { DAMAGES } from './damage.ts';
import { DEGRADED_LINKS } from './degraded-links.ts';
import { DEPOSED_LEADER } from './deposed-leader.ts';
import { DISK_FULL } from './disk-full.ts';
import { DISK_STALLS } from './disk-stall.ts';
import { FORMER_OWNERS } from './former-owner.ts';
import { KILLS } from './kill.ts';
import { LATE_MESSAGES } from './late.ts';
import { LIVE_CORRUPTION } from './live-corruption.ts';
import { loaded } from './load.ts';
import { CUTOVER_OVERLAP, MOVES, SLOW_CUTOVER } from './move.ts';
import type { Background, Nemesis } from './nemesis.ts';
import { OUTAGES } from './outage.ts';
import { OVERLAPS } from './overlap.ts';
import { PARTITIONS } from './partition.ts';
import { POWER_CUTS } from './power-cut.ts';
import { ROTATION } from './rotation.ts';
import { STOPS } from './stop.ts';
import { WORKER_FAULTS } from './worker.ts';

export const NEMESES: readonly Nemesis[] = [
  ...[...KILLS, ...STOPS, ...WORKER_FAULTS, ...PARTITIONS].map(loaded),
  ROTATION,
  ...DEGRADED_LINKS,
  loaded(DISK_FULL),
  ...DISK_STALLS,
  ...DAMAGES,
  LIVE_CORRUPTION,
  ...CLOCKS,
  ...OUTAGES,
  ...LATE_MESSAGES,
  ...POWER_CUTS,
  DEPOSED_LEADER,
  ...FORMER_OWNERS,
  ...COORDINATORS,
  ...MOVES,
  SLOW_CUTOVER,
  ...OVERLAPS,
  CUTOVER_OVERLAP,
];

/** `--nemesis` also selects these. See `reshard-driver.ts` and `membership-driver.ts`. */
export const BACKGROUND: Readonly<Record<Background, string>> = {
  reshard: 'split and merge shards and move slots, alongside other faults',
  members: 'replace nodes, change shard members and transfer leaders, alongside other faults',
};

export const FAMILIES: readonly string[] = [
  ...new Set(NEMESES.map(({ name }) => familyOf(name))),
  ...Object.keys(BACKGROUND),
];

/** Resolves a variant or a whole family. Null for an unknown name. */
export function nemesesNamed(name: string): readonly Nemesis[] | null {
  const found = NEMESES.filter((each) => matchesName(each.name, name));
  return found.length === 0 ? null : found;
}
