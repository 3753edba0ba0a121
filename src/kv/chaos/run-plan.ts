/** Decides which of the selected nemeses this machine supports, and records why the others cannot run. */
import { familyOf } from './monitor/journal.ts';
import type { Capability, Nemesis } from './nemeses/nemesis.ts';
import { hasNetem } from './network/namespace-links.ts';
import type { ChaosOptions, LocalCluster, Selection } from './options.ts';
import type { Untested } from './report/run-record.ts';
import { InputError } from './support/input-error.ts';
import { type DiskKind, Disks } from './testbed/disks.ts';
import { findFaketime } from './testbed/fake-clocks.ts';
import type { Isolation } from './testbed/isolation.ts';

export interface RunPlan {
  readonly nemeses: readonly Nemesis[];
  readonly network: 'proxy' | 'namespaces';
  readonly disks: DiskKind | null;
  readonly faketime: string | null;
  readonly skipped: readonly Untested[];
}

export interface Machine {
  readonly isolation: Isolation | null;
  readonly hasNetem: boolean;
  /** Why a disk cannot stall or lose its power although the run may mount file systems, or null. */
  readonly ext4Problem: string | null;
  readonly faketime: string | null;
}

/** @param scratch a directory for a trial of a disk */
export const detectMachine = (isolation: Isolation | null, scratch: string): Machine => ({
  isolation,
  hasNetem: isolation === 'network' && hasNetem(),
  ext4Problem: isolation === null ? null : Disks.tryExt4(scratch),
  faketime: findFaketime(),
});

const needs = (nemeses: readonly Nemesis[], need: Capability): boolean =>
  nemeses.some((each) => each.needs.includes(need));

/** Whether the run would make use of private namespaces. */
export const needsIsolation = ({ network }: LocalCluster, { nemeses }: Selection): boolean =>
  network !== 'proxy' || needs(nemeses, 'small disks');

/** @throws InputError if the machine supports nothing of what was selected */
export function planRun(
  { network, workers }: LocalCluster,
  { nemeses: selected, background, workloads }: ChaosOptions,
  machine: Machine,
): RunPlan {
  const { isolation, hasNetem, ext4Problem, faketime } = machine;
  // These are not reported as untested: a node with one worker has no such faults.
  const nemeses = selected.filter(({ needsWorkers }) => !needsWorkers || workers > 1);
  if (selected.length > 0 && nemeses.length + background.length === 0)
    throw new InputError(`--nemesis ${selected[0]!.name}: needs --workers`);
  if (network === 'namespaces' && isolation !== 'network')
    throw new InputError('--network namespaces: needs Linux, root, and the programs unshare and ip');
  // Namespaces drop real packets. The aimed faults need proxies, which delay one direction of one link, and only a
  // proxy sees what a node has promised before it is killed.
  const prefersProxies = nemeses.some(({ isAimed, name }) => isAimed || familyOf(name) === 'kill');
  const suitsNamespaces = isolation === 'network' && !prefersProxies && (hasNetem || !needs(nemeses, 'shaped links'));
  const chosen = network === 'auto' ? (suitsNamespaces ? 'namespaces' : 'proxy') : network;
  const lacking: Readonly<Record<Capability, string | null>> = {
    'small disks':
      isolation === null ? 'needs root on Linux, and the right to mount a file system for each node' : null,
    'ext4 disks': ext4Problem && `needs loop devices, mkfs.ext4, fsfreeze, and xfs_io or perl (${ext4Problem})`,
    'fake clocks':
      faketime === null
        ? 'needs a libfaketime that Node.js can load; install it, or give its path in QUORATE_CHAOS_FAKETIME'
        : null,
    'shaped links': chosen === 'proxy' || hasNetem ? null : 'needs netem, which this kernel lacks, or --network proxy',
  };
  const skipped: Untested[] = [];
  const possible = nemeses.filter(({ name, needs, workload }) => {
    const lacksWorkload = workload !== undefined && !workloads.some((each) => each.name === workload);
    const reason = lacksWorkload
      ? `needs the workload ${workload}`
      : needs.map((need) => lacking[need]).find((each) => each !== null);
    if (reason !== undefined) skipped.push({ name, reason });
    return reason === undefined;
  });
  if (nemeses.length > 0 && possible.length + background.length === 0)
    throw new InputError(`--nemesis ${skipped[0]!.name}: ${skipped[0]!.reason}`);
  if (chosen === 'namespaces' && prefersProxies) skipped.push({ name: 'promises', reason: 'needs --network proxy' });
  return {
    nemeses: possible,
    network: chosen,
    disks: needs(possible, 'ext4 disks') ? 'ext4' : needs(possible, 'small disks') ? 'tmpfs' : null,
    faketime: needs(possible, 'fake clocks') ? faketime : null,
    skipped,
  };
}
