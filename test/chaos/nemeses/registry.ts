/** Registry of nemeses. */
import { CLOCK } from './clock.js';
import { CORRUPTIONS } from './corrupt.js';
import { DEGRADED_LINKS } from './degraded-links.js';
import { DISK_FULL } from './disk-full.js';
import { KILLS } from './kill.js';
import type { Nemesis } from './nemesis.js';
import { PARTITIONS } from './partition.js';
import { STOPS } from './stop.js';
import { WIPES } from './wipe.js';

export const NEMESES: readonly Nemesis[] = [
  ...KILLS,
  ...STOPS,
  ...PARTITIONS,
  ...DEGRADED_LINKS,
  DISK_FULL,
  ...CORRUPTIONS,
  ...WIPES,
  CLOCK,
];

/** Runs alongside other faults; see `reshard-driver.ts`. */
export const RESHARD = 'reshard';
export const RESHARD_DESCRIPTION = 'split and merge shards and move slots, alongside other faults';

/** Runs alongside other faults; see `membership-driver.ts`. */
export const MEMBERS = 'members';
export const MEMBERS_DESCRIPTION = 'replace nodes, change shard members and transfer leaders, alongside other faults';

const familyOf = (name: string): string => name.split(':')[0]!;

export const FAMILIES: readonly string[] = [...new Set(NEMESES.map(({ name }) => familyOf(name))), RESHARD, MEMBERS];

/** Resolves a variant or a whole family. Null for an unknown name. */
export function nemesesNamed(name: string): readonly Nemesis[] | null {
  const found = NEMESES.filter((each) => each.name === name || familyOf(each.name) === name);
  return found.length === 0 ? null : found;
}
