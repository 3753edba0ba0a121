/** The `members` nemesis for external clusters: leader transfers only. */
import type { SimRandom } from '../../support/random.js';
import { pause } from '../pause.js';
import type { Finding } from '../workloads/workload.js';
import type { DeedPorts } from './deed.js';
import { transferLeader } from './leader-transfer.js';

const CALM_MS = { least: 500, most: 3_000 } as const;

export type LeadersLaneOptions = Omit<DeedPorts, 'strange'> & {
  readonly random: SimRandom;
  readonly signal: AbortSignal;
};

/** Runs until aborted and returns any violations. */
export async function changeLeaders({ random, signal, ...ports }: LeadersLaneOptions): Promise<readonly Finding[]> {
  const findings: Finding[] = [];
  const strange = (message: string): void => void findings.push({ workload: 'members', message });
  for (let round = 1; !signal.aborted; round++) {
    const own = random.fork(`leader-${round}`);
    await pause(own.between(CALM_MS.least, CALM_MS.most), signal);
    if (!signal.aborted) await transferLeader({ ...ports, strange }, own);
  }
  return findings;
}
