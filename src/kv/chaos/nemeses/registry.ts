/** Registry of nemeses. */
import { familyOf, matchesName } from '../monitor/journal.js';
import { CLOCKS } from './clock.js';
import { COORDINATORS } from './coordinator.js';
import { DAMAGES } from './damage.js';
import { DEGRADED_LINKS } from './degraded-links.js';
import { DEPOSED_LEADER } from './deposed-leader.js';
import { DISK_FULL } from './disk-full.js';
import { DISK_STALLS } from './disk-stall.js';
import { FORMER_OWNERS } from './former-owner.js';
import { KILLS } from './kill.js';
import { LATE_MESSAGES } from './late.js';
import { LIVE_CORRUPTION } from './live-corruption.js';
import { loaded } from './load.js';
import { CUTOVER_OVERLAP, MOVES, SLOW_CUTOVER } from './move.js';
import type { Background, Nemesis } from './nemesis.js';
import { OUTAGES } from './outage.js';
import { OVERLAPS } from './overlap.js';
import { PARTITIONS } from './partition.js';
import { POWER_CUTS } from './power-cut.js';
import { ROTATION } from './rotation.js';
import { STOPS } from './stop.js';

export const NEMESES: readonly Nemesis[] = [
  ...[...KILLS, ...STOPS, ...PARTITIONS].map(loaded),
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
