/** Parses and validates the command line of `npm run chaos`. */
import { parseArgs } from 'node:util';
import type { Nemesis } from './nemeses/nemesis.js';
import { FAMILIES, MEMBERS, NEMESES, nemesesNamed, RESHARD } from './nemeses/registry.js';
import { WORKLOADS } from './workloads/registry.js';
import type { Workload } from './workloads/workload.js';

export type Network = 'auto' | 'proxy' | 'namespaces';

export interface ChaosOptions {
  readonly timeMs: number;
  readonly nemeses: readonly Nemesis[];
  readonly reshard: boolean;
  /** Replace nodes, change shard members and transfer leaders. An external cluster gets transfers only. */
  readonly members: boolean;
  /** Names as given to `--nemesis`; empty for `all`. */
  readonly nemesisNames: readonly string[];
  readonly workloads: readonly Workload[];
  readonly seed: string;
  readonly nodes: number;
  readonly shards: number;
  readonly replicas: number;
  readonly network: Network;
  /** Endpoints of an external cluster; empty to start a local one. */
  readonly endpoints: readonly string[];
  /** Credentials of a secure external cluster. Default: the CLI's environment variables. */
  readonly caFile: string | undefined;
  readonly tokenFile: string | undefined;
  /** Report directory. */
  readonly out: string;
  /** Time allowed for every shard to recover after a fault heals. */
  readonly limitMs: number;
}

export type Parsed =
  | { readonly kind: 'run'; readonly options: ChaosOptions }
  | { readonly kind: 'list' }
  | { readonly kind: 'help' }
  | { readonly kind: 'invalid'; readonly message: string };

class UsageError extends Error {}

const OPTIONS = {
  time: { type: 'string', default: '1m' },
  nemesis: { type: 'string' },
  workload: { type: 'string', default: 'all' },
  seed: { type: 'string' },
  nodes: { type: 'string' },
  shards: { type: 'string' },
  replicas: { type: 'string' },
  network: { type: 'string' },
  endpoints: { type: 'string' },
  ca: { type: 'string' },
  'token-file': { type: 'string' },
  out: { type: 'string', default: 'chaos-report' },
  limit: { type: 'string', default: '10s' },
  list: { type: 'boolean', default: false },
  help: { type: 'boolean', short: 'h', default: false },
} as const;

type Values = ReturnType<typeof read>['values'];
const read = (args: readonly string[]) => parseArgs({ args: [...args], options: OPTIONS, strict: true });

/** `drawSeed` supplies the seed if `--seed` is absent. */
export function parseArguments(args: readonly string[], drawSeed: () => string): Parsed {
  try {
    const { values } = read(args);
    if (values.help) return { kind: 'help' };
    if (values.list) return { kind: 'list' };
    return { kind: 'run', options: optionsOf(values, drawSeed) };
  } catch (error) {
    if (error instanceof UsageError) return { kind: 'invalid', message: error.message };
    if (error instanceof TypeError && 'code' in error && String(error.code).startsWith('ERR_PARSE_ARGS'))
      return { kind: 'invalid', message: error.message.split('. ')[0]! };
    throw error;
  }
}

function optionsOf(values: Values, drawSeed: () => string): ChaosOptions {
  const endpoints = endpointsOf(values.endpoints);
  const external = endpoints.length > 0;
  const nodes = parseInteger('nodes', values.nodes ?? '3', 3, 9);
  const replicas = parseInteger('replicas', values.replicas ?? '3', 3, 9);
  if (replicas > nodes) throw new UsageError(`--replicas ${replicas}: there are only ${nodes} nodes`);
  if (external) rejectLocalOptions(values);
  const names = parseList('nemesis', values.nemesis ?? (external ? RESHARD : 'all'));
  return {
    timeMs: parseDuration('time', values.time, 1_000),
    ...nemesesOf(names, external),
    nemesisNames: names.includes('all') ? [] : names,
    workloads: workloadsOf(parseList('workload', values.workload), external),
    seed: seedOf(values.seed ?? drawSeed()),
    nodes,
    shards: parseInteger('shards', values.shards ?? '2', 1, 16),
    replicas,
    network: networkOf(values.network ?? 'auto'),
    endpoints,
    caFile: values.ca,
    tokenFile: values['token-file'],
    out: values.out === '' ? fail('--out: must name a directory') : values.out,
    limitMs: parseDuration('limit', values.limit, 1_000),
  };
}

const optional = (flag: string, value?: string): string[] => (value === undefined ? [] : [`--${flag} ${value}`]);

/** Builds the command that repeats a run. Spells out defaults, since they may differ in another build. */
export function commandOf(options: ChaosOptions): string {
  const { timeMs, limitMs, nemesisNames, workloads, seed, nodes, shards, replicas, network, endpoints } = options;
  const shape =
    endpoints.length > 0
      ? [
          `--endpoints ${endpoints.join(',')}`,
          ...optional('ca', options.caFile),
          ...optional('token-file', options.tokenFile),
        ]
      : [`--nodes ${nodes} --shards ${shards} --replicas ${replicas} --network ${network}`];
  return [
    `npm run chaos -- --time ${durationOf(timeMs)} --nemesis ${nemesisNames.join(',') || 'all'}`,
    `--workload ${workloads.map(({ name }) => name).join(',')} --seed ${seed} --limit ${durationOf(limitMs)}`,
    ...shape,
  ].join(' ');
}

const durationOf = (ms: number): string => (ms % 1_000 === 0 ? `${ms / 1_000}s` : `${ms}ms`);

function fail(message: string): never {
  throw new UsageError(message);
}

const UNITS_MS: Readonly<Record<string, number>> = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000 };
const DAY_MS = 24 * 3_600_000;

function parseDuration(name: string, text: string, minMs: number): number {
  const match = /^([1-9][0-9]{0,8})(ms|s|m|h)$/.exec(text);
  if (match === null) return fail(`--${name} ${text}: must be a duration like 30s, 5m or 1h`);
  const durationMs = Number(match[1]) * UNITS_MS[match[2]!]!;
  if (durationMs < minMs || durationMs > DAY_MS) fail(`--${name} ${text}: must be from ${minMs / 1000}s to 24h`);
  return durationMs;
}

function parseInteger(name: string, text: string, min: number, max: number): number {
  const value = /^[0-9]{1,6}$/.test(text) ? Number(text) : Number.NaN;
  if (!(value >= min && value <= max)) fail(`--${name} ${text}: must be a whole number from ${min} to ${max}`);
  return value;
}

function parseList(name: string, text: string): readonly string[] {
  const found = text
    .split(',')
    .map((item) => item.trim())
    .filter((item) => item !== '');
  return found.length === 0 ? fail(`--${name}: empty list; see --list`) : found;
}

type NemesisSelection = Pick<ChaosOptions, 'nemeses' | 'reshard' | 'members'>;

function nemesesOf(names: readonly string[], external: boolean): NemesisSelection {
  if (names.includes('none')) {
    const nothing = { nemeses: [], reshard: false, members: false };
    return names.length === 1 ? nothing : fail('--nemesis: none cannot be combined with other names');
  }
  const found = new Set<Nemesis>();
  const all = names.includes('all');
  for (const name of names) {
    if (name === RESHARD || name === MEMBERS) continue;
    if (external)
      fail(`--nemesis ${name}: needs the cluster's processes; with --endpoints use only ${EXTERNAL_NEMESES}`);
    const selected = name === 'all' ? NEMESES : (nemesesNamed(name) ?? fail(unknownNemesis(name)));
    for (const each of selected) found.add(each);
  }
  return { nemeses: [...found], reshard: all || names.includes(RESHARD), members: all || names.includes(MEMBERS) };
}

const EXTERNAL_NEMESES = `${RESHARD}, ${MEMBERS} (or none)`;

const unknownNemesis = (name: string): string =>
  `--nemesis ${name}: unknown name; choose from ${FAMILIES.join(', ')}, all and none (--list shows variants)`;

function workloadsOf(names: readonly string[], external: boolean): readonly Workload[] {
  const unsuitable = WORKLOADS.filter(({ needsTestbed }) => external && needsTestbed);
  for (const { name } of unsuitable)
    if (names.includes(name)) fail(`--workload ${name}: not available with --endpoints`);
  if (names.includes('all')) return WORKLOADS.filter((workload) => !unsuitable.includes(workload));
  const known = WORKLOADS.map(({ name }) => name);
  const unknown = names.find((name) => !known.includes(name));
  if (unknown !== undefined) fail(`--workload ${unknown}: unknown name; choose from ${known.join(', ')} and all`);
  return WORKLOADS.filter(({ name }) => names.includes(name));
}

const seedOf = (text: string): string =>
  /^[A-Za-z0-9_-]{1,40}$/.test(text) ? text : fail(`--seed ${text}: must be 1 to 40 letters, digits, - or _`);

function networkOf(text: string): Network {
  if (text === 'auto' || text === 'proxy' || text === 'namespaces') return text;
  return fail(`--network ${text}: must be auto, proxy or namespaces`);
}

function endpointsOf(text: string | undefined): readonly string[] {
  if (text === undefined) return [];
  return parseList('endpoints', text).map((endpoint) => {
    if (!/^https?:\/\/[^/]/.test(endpoint) || !URL.canParse(endpoint))
      fail(`--endpoints ${endpoint}: must look like http://127.0.0.1:7001`);
    return endpoint.replace(/\/+$/, '');
  });
}

/** Rejects options that only apply to a local cluster. */
function rejectLocalOptions(values: Values): void {
  for (const name of ['nodes', 'shards', 'replicas', 'network'] as const) {
    if (values[name] !== undefined) fail(`--${name}: excludes --endpoints; it only applies to a local cluster`);
  }
}
