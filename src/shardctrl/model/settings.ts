/** Cluster-wide settings that operators change at run time. Stored as JSON in the controller state. */

/** Thresholds for load balancing. */
export interface BalanceSettings {
  /** Start balance plans automatically. */
  readonly auto: boolean;
  /** A shard is overloaded when it exceeds its fair share by more than this. */
  readonly limit_percent: number;
  /** How long an overload must last before it counts. */
  readonly hold_s: number;
}

export const BALANCE_DEFAULTS: BalanceSettings = { auto: false, limit_percent: 30, hold_s: 120 };

/** A lower limit would move slots in response to noise. */
export const MIN_LIMIT_PERCENT = 10;
export const MAX_LIMIT_PERCENT = 1_000;
export const MAX_HOLD_S = 86_400;

/** Minimum time between any balance plan and the next automatic one. */
export const AUTO_BALANCE_COOLDOWN_MS = 600_000;

export interface ClusterSettings {
  /** How long a node must be down before its replicas are rebuilt elsewhere; null disables rebuilding. */
  readonly rebuildAfterMs: number | null;
  /** Who set `rebuildAfterMs` last. Recorded from feature level 2 on. */
  readonly rebuildAfterSource?: 'operator' | 'configuration';
  readonly balance: BalanceSettings;
  /** Replace a down node when a new incarnation claims its id. */
  readonly autoReplace: boolean;
  /** Split a shard whose keys and values exceed this size. Null means never. */
  readonly autoSplitBytes: number | null;
  /** Absent until it is first changed, which needs feature level 2. Read it with `verifyIntervalMs`. */
  readonly verifyEveryMs?: number | null;
}

/** Rebuilding is off by default, because a down node usually returns with its data. */
export const SETTINGS_DEFAULT: ClusterSettings = {
  rebuildAfterMs: null,
  balance: BALANCE_DEFAULTS,
  autoReplace: false,
  autoSplitBytes: null,
};

/** False once an operator has set `rebuildAfterMs`. Of a choice at level 1, only a value other than null is evidence. */
export const followsDefaultRebuild = ({ rebuildAfterMs, rebuildAfterSource }: ClusterSettings): boolean =>
  rebuildAfterSource === undefined ? rebuildAfterMs === null : rebuildAfterSource === 'configuration';

/** A shorter delay would treat process pauses as lost nodes. */
export const MIN_REBUILD_AFTER_MS = 1_000;

export const MIN_VERIFY_EVERY_MS = 10_000;

/** How often each shard is verified, or null if scheduled verification is off. The default is 24 hours. */
export const verifyIntervalMs = ({ verifyEveryMs = 86_400_000 }: ClusterSettings): number | null => verifyEveryMs;
