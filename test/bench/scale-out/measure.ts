/** Measures clusters whose nodes all have the same CPU quota. */

import { setTimeout as sleep } from 'node:timers/promises';
import type { Job, System } from '../comparison/systems.ts';
import { alternate } from '../support/compare.ts';
import { figure, printLoad } from '../support/output.ts';
import { cpuShares } from '../support/process-usage.ts';
import { warmUp } from '../support/warm-up.ts';
import { CLIENTS } from '../support/workload.ts';
import type { CpuQuotas } from './cpu-quota.ts';

/** Clients connect before the quota applies. Node.js accepts one connection per turn, and a quota makes turns long. */
const CONNECT_MS = 500;
/** The time under the quota before a round is measured. */
const SETTLE_MS = 500;

/** With as many clients as the other workloads have, one transaction would take most of a round. */
const clientsPerNode = ({ workload }: Load): number => (workload.startsWith('txn') ? CLIENTS / 4 : CLIENTS);

export type Load = Pick<Job, 'workload' | 'library'>;

export interface Setup {
  readonly quotas: CpuQuotas;
  /** Each node's fraction of a core. */
  readonly quota: number;
  readonly rounds: number;
  readonly durationMs: number;
}

export interface Round {
  readonly perSecond: number;
  /** The mean fraction of their quota that the nodes used. */
  readonly used: number;
}

/** Returns the mean fraction of their quota that the nodes use during one round. */
export async function quotaUsed({ pids }: System, { quota, durationMs }: Setup): Promise<number> {
  return (await cpuShares(pids, durationMs)).reduce((sum, share) => sum + share) / pids.length / quota;
}

async function measureRound(system: System, load: Load, setup: Setup): Promise<Round> {
  const { quotas, quota, durationMs } = setup;
  const { name, pids } = system;
  const limit = async (): Promise<number> => {
    await sleep(CONNECT_MS);
    quotas.set(pids, quota);
    await sleep(SETTLE_MS);
    return quotaUsed(system, setup).finally(() => quotas.set(pids, null));
  };
  const job = {
    ...load,
    durationMs,
    warmupMs: CONNECT_MS + SETTLE_MS,
    clients: clientsPerNode(load) * pids.length,
  };
  const [result, used] = await Promise.all([system.run(job), limit()]);
  printLoad(`${load.workload}, ${name}, ${figure(100 * used)}% used`, result);
  return { perSecond: result.perSecond, used };
}

/** Returns the rounds of each system. Makes the process exit with 1 if a request fails. */
export async function measure(systems: readonly System[], load: Load, setup: Setup): Promise<Round[][]> {
  for (const system of systems) {
    // The warm-up has no quota, under which V8 would take minutes to compile the code. A short round comes first, because
    // a quota makes requests queue in new places. V8 would discard the compiled code when that first happens.
    const { name, pids, run } = system;
    await measureRound({ ...system, name: `${name}, warm-up` }, load, { ...setup, durationMs: 2 * SETTLE_MS });
    // etcd is compiled ahead of time.
    if (name === 'etcd') continue;
    const job = { ...load, durationMs: setup.durationMs, clients: clientsPerNode(load) * pids.length };
    await warmUp(async () => {
      const result = await run(job);
      printLoad(`${load.workload}, ${name}, warm-up`, result);
      return result.perSecond;
    });
  }
  return alternate(systems, setup.rounds, (system) => measureRound(system, load, setup));
}
