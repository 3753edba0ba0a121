/** Cluster-wide settings that operators change at run time. Stored as JSON in the controller state. */
import { BALANCE_DEFAULTS, type BalanceSettings } from './balance-settings.js';

export interface ClusterSettings {
  /** How long a node must be down before its replicas are rebuilt elsewhere; null disables rebuilding. */
  readonly rebuildAfter_ms: number | null;
  readonly balance: BalanceSettings;
}

/** Rebuilding is off by default, because a down node usually returns with its data. */
export const SETTINGS_DEFAULT: ClusterSettings = { rebuildAfter_ms: null, balance: BALANCE_DEFAULTS };

/** Fills in the settings that an older version omitted. */
export const withSettingsDefaults = (settings: Partial<ClusterSettings> | undefined): ClusterSettings => ({
  ...SETTINGS_DEFAULT,
  ...settings,
});

/** A shorter delay would treat process pauses as lost nodes. */
export const REBUILD_AFTER_MIN_MS = 1_000;
