/** Varies the seeds of simulated clusters, so that no test passes only by the timing that its own seed produces. */

const text = process.env['QUORATE_SEED_OFFSET'] ?? '0';
if (!/^\d{1,15}$/.test(text)) throw new Error(`QUORATE_SEED_OFFSET must be a whole number, got "${text}"`);

/** Added to the seed of every `SimCluster`. `.ci/run --full` derives it from the commit. */
export const SEED_OFFSET = Number(text);
