/**
 * Divides the memory for Raft logs among a node's groups. Replicas hold the same logs, so running out of memory would
 * crash them all at once, and again after each restart.
 */

/**
 * Returns the size above which a group compacts its log. Busy groups may use what idle ones leave, so only the largest
 * logs are compacted when the budget is used up.
 * @param sizes The current size of each log.
 */
export function logLimitBytes(sizes: readonly number[], budgetBytes: number): number {
  const freeBytes = sizes.reduce((left, size) => left - size, budgetBytes);
  return Math.floor(Math.max(budgetBytes / Math.max(1, sizes.length), Math.max(0, ...sizes) + freeBytes));
}
