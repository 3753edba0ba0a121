/** Exit codes of the harness. */
export const EXIT = {
  ok: 0,
  /** A safety violation, such as a non-linearizable history or a lost key. */
  violation: 1,
  usage: 2,
  /** A shard did not recover in time, or a plan, join or drain did not finish. */
  noProgress: 3,
  /** A node exited unexpectedly, or the harness failed. */
  crash: 4,
  /** Interrupted before any failure. */
  interrupted: 130,
} as const;

export type Verdict = Exclude<keyof typeof EXIT, 'usage'>;
