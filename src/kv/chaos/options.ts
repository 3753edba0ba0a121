/** The options of a run, and the names that `--nemesis` and `--workload` accept. */
import type { Background, Nemesis } from './nemeses/nemesis.ts';
import type { OperatorCommands } from './nemeses/operator-command.ts';
import { BACKGROUND, FAMILIES, NEMESES, nemesesNamed } from './nemeses/registry.ts';
import { InputError } from './support/input-error.ts';
import { WORKLOADS } from './workloads/registry.ts';
import type { Workload } from './workloads/workload.ts';

export interface LocalCluster {
  readonly kind: 'local';
  readonly nodes: number;
  readonly workers: number;
  readonly shards: number;
  readonly replicas: number;
  readonly network: 'auto' | 'proxy' | 'namespaces';
}

export interface Connection {
  readonly endpoints: readonly string[];
  /** The contents of the CA's certificate file. */
  readonly ca: string | undefined;
  readonly token: string | undefined;
}

export interface ExistingCluster extends Connection {
  readonly kind: 'existing';
  /** The run is refused if the cluster has another id. */
  readonly clusterId: string | undefined;
  readonly commands: OperatorCommands | null;
}

export interface Selection {
  readonly nemeses: readonly Nemesis[];
  readonly background: readonly Background[];
}

export interface ChaosOptions extends Selection {
  readonly cluster: LocalCluster | ExistingCluster;
  /** How long to inject faults. If null, the run ends once each selected fault and change has happened. */
  readonly timeMs: number | null;
  readonly workloads: readonly Workload[];
  readonly seed: string;
  /** How many keys the `dataset` workload loads. */
  readonly keys: number;
  /** Time allowed for every shard to recover after a fault heals. */
  readonly limitMs: number;
  /** The report directory. */
  readonly out: string;
  /** The command line that repeats the run. */
  readonly command: string;
}

const isBackground = (name: string): name is Background => Object.hasOwn(BACKGROUND, name);

/** Resolves the names given to `--nemesis`. Throws `InputError`. */
export function selectNemeses(names: readonly string[], isExisting: boolean): Selection {
  if (names.includes('none')) {
    if (names.length > 1) throw new InputError('--nemesis: none cannot be combined with other names');
    return { nemeses: [], background: [] };
  }
  const nemeses = names
    .filter((name) => !isBackground(name))
    .flatMap((name) => {
      const found = name === 'all' ? NEMESES : nemesesNamed(name);
      if (found === null)
        throw new InputError(
          `--nemesis ${name}: unknown name; choose from ${FAMILIES.join(', ')}, all and none (--list shows variants)`,
        );
      if (isExisting)
        throw new InputError(
          `--nemesis ${name}: needs the cluster's processes; with --endpoints, choose reshard or members, or use --fault and --heal`,
        );
      return found;
    });
  const background = Object.keys(BACKGROUND).filter(isBackground);
  return {
    nemeses: [...new Set(nemeses)],
    background: background.filter((name) => names.includes(name) || names.includes('all')),
  };
}

/** Resolves the names given to `--workload`. Throws `InputError`. */
export function selectWorkloads(names: readonly string[], isExisting: boolean): readonly Workload[] {
  const known = WORKLOADS.map(({ name }) => name);
  const suitable = WORKLOADS.filter(({ needsTestbed }) => !(isExisting && needsTestbed));
  for (const name of names.filter((each) => each !== 'all')) {
    if (!known.includes(name))
      throw new InputError(`--workload ${name}: unknown name; choose from ${known.join(', ')} and all`);
    if (!suitable.some((each) => each.name === name))
      throw new InputError(`--workload ${name}: not available with --endpoints`);
  }
  return suitable.filter(({ name }) => names.includes('all') || names.includes(name));
}

/** The descriptions that `--list` prints, by name. */
export const catalog = () => ({
  nemeses: { ...Object.fromEntries(NEMESES.map(({ name, description }) => [name, description])), ...BACKGROUND },
  workloads: Object.fromEntries(WORKLOADS.map(({ name, description }) => [name, description])),
});
