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
export const LIMIT_PERCENT_MIN = 10;
export const LIMIT_PERCENT_MAX = 1_000;
export const HOLD_S_MAX = 86_400;

/** Minimum time between any balance plan and the next automatic one. */
export const AUTO_BALANCE_COOLDOWN_MS = 600_000;
