/**
 * The feature level selects which log entries, rows and RPCs a cluster uses, so that the builds of two releases can run
 * side by side. See docs/design/upgrades.md.
 */
import type { ShardMap } from './shard-map.ts';

/** The level of a shard that has logged none, and of every command that names none. */
export const FIRST_LEVEL = 1;

/** The level of everything replicated that was added after release 0.3.0, up to 0.4.0. */
export const LEVEL_2 = 2;

/** The level of everything replicated that was added after release 0.4.0, up to 0.5.0. */
export const LEVEL_3 = 3;

/** The level of everything replicated that was added after release 0.5.0, up to 0.6.0. */
export const LEVEL_4 = 4;

/** The level of everything replicated that was added after release 0.6.0, up to 0.7.0. */
export const LEVEL_5 = 5;

/** The level of everything replicated that was added after release 0.7.0. */
export const LEVEL_6 = 6;

/** The highest level that this build supports. A release that adds anything replicated raises it by one. */
export const NEWEST_LEVEL = 6;

/** The level whose features may be used: every shard that owns slots has logged it. */
export const activeLevel = (map: ShardMap | null): number => map?.level ?? FIRST_LEVEL;

/** The level that shards must log. It is above the active level while an upgrade is being finalized. */
export const targetLevel = (map: ShardMap | null): number => map?.targetLevel ?? FIRST_LEVEL;
