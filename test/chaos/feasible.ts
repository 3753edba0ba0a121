/** Decides which requested nemeses this machine supports, and records why others are skipped. */
import type { ChaosOptions } from './arguments.js';
import { succeeds } from './links/commands.js';
import { hasNetem } from './links/namespace-links.js';
import type { Need, Nemesis } from './nemeses/nemesis.js';
import { findFaketime } from './site/fake-clocks.js';

export interface Feasible {
  readonly nemeses: readonly Nemesis[];
  readonly network: 'proxy' | 'namespaces';
  readonly smallDisks: boolean;
  readonly faketime: string | null;
  /** Whether nodes are added and drained. */
  readonly replaces: boolean;
  readonly skipped: readonly string[];
}

export interface Machine {
  /** This process runs in private namespaces. */
  readonly inside: boolean;
  readonly netem: boolean;
  readonly faketime: string | null;
}

export const lookAround = (inside: boolean): Machine => ({
  inside,
  netem: inside && succeeds('tc', '-Version') && hasNetem(),
  faketime: findFaketime(),
});

const needs = (nemeses: readonly Nemesis[], need: Need): boolean => nemeses.some((each) => each.needs.includes(need));

/** Whether the run would make use of private namespaces. */
export const gainsByIsolation = ({ network, nemeses }: Pick<ChaosOptions, 'network' | 'nemeses'>): boolean =>
  network !== 'proxy' || needs(nemeses, 'small disks');

/** The harness does not own the processes or replica placement of an external cluster. */
const LEADERS_ONLY = 'members: an external cluster gets leader transfers only';

export type Feasibility =
  | { readonly ok: true; readonly plan: Feasible }
  | { readonly ok: false; readonly message: string };

export function feasible(
  options: Pick<ChaosOptions, 'network' | 'nemeses' | 'reshard' | 'members' | 'endpoints'>,
  machine: Machine,
): Feasibility {
  const { network, nemeses, reshard, members } = options;
  const { inside, netem, faketime } = machine;
  if (network === 'namespaces' && !inside)
    return {
      ok: false,
      message: '--network namespaces: needs Linux, root, and the right to make namespaces (unshare, ip)',
    };
  const shaped = needs(nemeses, 'shaped links');
  // Prefer namespaces, which drop real packets, if they support every requested nemesis.
  const chosen = network === 'auto' ? (inside && (netem || !shaped) ? 'namespaces' : 'proxy') : network;
  const lacking: Readonly<Record<Need, string | null>> = {
    'small disks': inside ? null : 'a small disk can only be mounted as root on Linux',
    'fake clocks': faketime === null ? 'libfaketime is not installed (or name it in QUORATE_CHAOS_FAKETIME)' : null,
    'shaped links': chosen === 'proxy' || netem ? null : 'this kernel has no netem; use --network proxy',
  };
  const foreign = options.endpoints.length > 0;
  const skipped = members && foreign ? [LEADERS_ONLY] : [];
  const possible = nemeses.filter((nemesis) => {
    const reason = nemesis.needs.map((need) => lacking[need]).find((each) => each !== null);
    if (reason !== undefined) skipped.push(`${nemesis.name}: ${reason}`);
    return reason === undefined;
  });
  if (nemeses.length > 0 && possible.length === 0 && !reshard && !members)
    return { ok: false, message: `--nemesis: nothing of it can be done here: ${skipped.join('; ')}` };
  return {
    ok: true,
    plan: {
      nemeses: possible,
      network: chosen,
      smallDisks: needs(possible, 'small disks'),
      faketime: needs(possible, 'fake clocks') ? faketime : null,
      replaces: members && !foreign,
      skipped,
    },
  };
}
