/** The `members` nemesis for external clusters: leader transfers only. */
import type { SimRandom } from '../../../src/kv/chaos/support/random.js';
import { sleep } from '../../../src/kv/chaos/support/sleep.js';
import type { Finding } from '../workloads/workload.js';
import type { AdminContext } from './admin-context.js';
import { transferLeader } from './leader-transfer.js';

const INTERVAL_MS = { min: 500, max: 3_000 } as const;

export type LeaderDriverOptions = Omit<AdminContext, 'reportViolation'> & {
  readonly random: SimRandom;
  readonly signal: AbortSignal;
};

/** Runs until aborted and returns any violations. */
export async function changeLeaders({ random, signal, ...ports }: LeaderDriverOptions): Promise<readonly Finding[]> {
  const findings: Finding[] = [];
  const reportViolation = (message: string): void => void findings.push({ workload: 'members', message });
  for (let round = 1; !signal.aborted; round++) {
    const own = random.fork(`leader-${round}`);
    await sleep(own.between(INTERVAL_MS.min, INTERVAL_MS.max), signal);
    if (!signal.aborted) await transferLeader({ ...ports, reportViolation }, own);
  }
  return findings;
}
