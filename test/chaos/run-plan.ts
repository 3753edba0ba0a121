/** Decides which requested nemeses this machine supports, and records why others are skipped. */
import type { ChaosOptions } from './arguments.js';
import type { Capability, Nemesis } from './nemeses/nemesis.js';
import { succeeds } from './network/commands.js';
import { hasNetem } from './network/namespace-links.js';
import { findFaketime } from './testbed/fake-clocks.js';

export interface RunPlan {
  readonly nemeses: readonly Nemesis[];
  readonly network: 'proxy' | 'namespaces';
  readonly smallDisks: boolean;
  readonly faketime: string | null;
  /** Whether nodes are added and drained. */
  readonly replacesNodes: boolean;
  readonly skipped: readonly string[];
}

export interface Machine {
  /** This process runs in private namespaces. */
  readonly isolated: boolean;
  readonly netem: boolean;
  readonly faketime: string | null;
}

export const detectMachine = (isolated: boolean): Machine => ({
  isolated,
  netem: isolated && succeeds('tc', '-Version') && hasNetem(),
  faketime: findFaketime(),
});

const needs = (nemeses: readonly Nemesis[], need: Capability): boolean =>
  nemeses.some((each) => each.needs.includes(need));

/** Whether the run would make use of private namespaces. */
export const needsIsolation = ({ network, nemeses }: Pick<ChaosOptions, 'network' | 'nemeses'>): boolean =>
  network !== 'proxy' || needs(nemeses, 'small disks');

/** The harness does not own the processes or replica placement of an external cluster. */
const LEADERS_ONLY = 'members: an external cluster gets leader transfers only';

export type PlanResult =
  | { readonly ok: true; readonly plan: RunPlan }
  | { readonly ok: false; readonly message: string };

export function planRun(
  options: Pick<ChaosOptions, 'network' | 'nemeses' | 'reshard' | 'members' | 'endpoints'>,
  machine: Machine,
): PlanResult {
  const { network, nemeses, reshard, members } = options;
  const { isolated, netem, faketime } = machine;
  if (network === 'namespaces' && !isolated)
    return {
      ok: false,
      message: '--network namespaces: needs Linux, root, and permission to create namespaces (unshare, ip)',
    };
  const shaped = needs(nemeses, 'shaped links');
  // Prefer namespaces, which drop real packets, if they support every requested nemesis.
  const chosen = network === 'auto' ? (isolated && (netem || !shaped) ? 'namespaces' : 'proxy') : network;
  const lacking: Readonly<Record<Capability, string | null>> = {
    'small disks': isolated ? null : 'a small disk can only be mounted as root on Linux',
    'fake clocks': faketime === null ? 'libfaketime is not installed (or set QUORATE_CHAOS_FAKETIME)' : null,
    'shaped links': chosen === 'proxy' || netem ? null : 'this kernel has no netem; use --network proxy',
  };
  const external = options.endpoints.length > 0;
  const skipped = members && external ? [LEADERS_ONLY] : [];
  const possible = nemeses.filter((nemesis) => {
    const reason = nemesis.needs.map((need) => lacking[need]).find((each) => each !== null);
    if (reason !== undefined) skipped.push(`${nemesis.name}: ${reason}`);
    return reason === undefined;
  });
  if (nemeses.length > 0 && possible.length === 0 && !reshard && !members)
    return { ok: false, message: `--nemesis: not supported on this machine: ${skipped.join('; ')}` };
  return {
    ok: true,
    plan: {
      nemeses: possible,
      network: chosen,
      smallDisks: needs(possible, 'small disks'),
      faketime: needs(possible, 'fake clocks') ? faketime : null,
      replacesNodes: members && !external,
      skipped,
    },
  };
}
