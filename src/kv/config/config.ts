/**
 * Loads node configuration. Precedence per setting: flag, environment, file, default. Records the source of each value
 * for `quorate config print`. See docs/operators/configuration.md.
 */
import { isLoopback, parseAddress } from '../../raft/transport/address.ts';
import { DEFAULT_LATENCY_MS } from '../api/limits/cluster-limits.ts';
import { type ConfigContent, readConfigFile } from './config-file.ts';
import {
  bootstrapOf,
  type CheckedConfig,
  checkCombinations,
  configSchema,
  describeIssue,
  type LogLevel,
  replicasOf,
} from './config-schema.ts';
import {
  environmentName,
  flagName,
  parseSettingText,
  parseVariableText,
  SETTINGS,
  unknownVariable,
} from './config-settings.ts';
import { expandHome } from './home-path.ts';
import { checkWorkers, initialShardsOf } from './workers.ts';

export type { LogLevel } from './config-schema.ts';

export interface AddressPair {
  /** `host:port`, for clients. */
  readonly http: string;
  /** `host:port`, for other nodes. */
  readonly peer: string;
}

export interface BootstrapConfig {
  /** Peer address (`host:port`) by node ID, including this node. */
  readonly nodes: Readonly<Record<string, string>>;
  /** Null means one for every three workers. */
  readonly shards: number | null;
  /** Replicas per shard. Null means min(3, nodes), growing to three as nodes join. */
  readonly replicas: number | null;
  readonly autoReplace: boolean;
  readonly autoSplitBytes: number | undefined;
}

export interface AuthConfig {
  readonly rootTokenFile: string;
  readonly monitorTokenFile: string | null;
  readonly backupTokenFile: string | null;
  readonly cacheMs: number;
}

/** File paths by setting name, with `{id}` replaced. */
export type TlsFiles = Readonly<NonNullable<CheckedConfig['tls']>>;

export interface NodeConfig {
  readonly id: string;
  readonly dataDir: string;
  /** Without `redis`, the node does not speak that protocol. */
  readonly listen: AddressPair & { readonly redis?: string };
  readonly advertise: AddressPair;
  readonly labels: Readonly<Record<string, string>>;
  /** Describes a new cluster; ignored once `dataDir` is initialized. Null if not configured. */
  readonly bootstrap: BootstrapConfig | null;
  /** Peer addresses of a running cluster. Empty if `bootstrap` is set. */
  readonly join: readonly string[];
  /** Null without TLS. */
  readonly tls: TlsFiles | null;
  /** Absent if it follows the container's limit. */
  readonly memoryBytes?: number | undefined;
  readonly workers: number | 'auto';
  readonly raft: {
    readonly heartbeatMs: number;
    readonly electionTimeoutMs: number;
    readonly slowMarginMs: number;
    readonly snapshotLogBytes: number;
  };
  /** A timeout of 0 lets a node with a stalled disk run on. */
  readonly disk: { readonly stallTimeoutMs: number };
  /** `graceMs` is the time from SIGTERM until the node's supervisor kills it. */
  readonly shutdown: { readonly graceMs: number; readonly waitForMembers: boolean };
  /** For cluster-wide settings that no operator has set. Null means off, and undefined leaves the setting as it is. */
  readonly defaults: { readonly rebuildAfterMs: number | null | undefined };
  /** `inflightBytes` is absent if it follows the memory. */
  readonly limits: {
    readonly valueBytes: number;
    readonly readBytes: number;
    readonly inflightBytes: number | undefined;
    readonly watchers: number;
  };
  readonly http: { readonly allowedHosts: readonly string[]; readonly unreadyDelayMs: number };
  /** Null if requests need no token. */
  readonly auth: AuthConfig | null;
  readonly watch: { readonly retentionMs: number; readonly historyBytes: number };
  readonly throttle: { readonly minRateBytes: number; readonly latencyMs: number; readonly latencyPercent: number };
  readonly cors: { readonly origins: readonly string[] };
  readonly log: { readonly level: LogLevel };
}

export type ConfigSource = 'flag' | 'environment' | 'file' | 'default';

/** An effective setting and its source. */
export interface ConfigValue {
  /** Dotted path, such as `raft.heartbeat_ms`. */
  readonly path: string;
  readonly value: unknown;
  readonly source: ConfigSource;
  /** The flag, variable or file name. Empty for a default. */
  readonly origin: string;
}

export type LoadedConfig =
  | { readonly ok: true; readonly config: NodeConfig; readonly provenance: readonly ConfigValue[] }
  | { readonly ok: false; readonly error: string };

export interface ConfigSources {
  /** Path of the YAML file. */
  readonly file?: string | undefined;
  readonly env: Readonly<Record<string, string | undefined>>;
  /** Unparsed values by dotted path. */
  readonly flags: Readonly<Record<string, string | undefined>>;
}

type Fields = Record<string, unknown>;

const isFields = (value: unknown): value is Fields =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

function read(tree: Fields, path: string): unknown {
  let at: unknown = tree;
  for (const field of path.split('.')) {
    if (!isFields(at) || !Object.hasOwn(at, field)) return undefined;
    at = at[field];
  }
  return at;
}

/** Does nothing if a parent is not a mapping; the schema reports that. */
function write(tree: Fields, path: string, value: unknown): void {
  const fields = path.split('.');
  const last = fields.pop() ?? path;
  let at = tree;
  for (const field of fields) {
    const next = at[field] ?? {};
    if (!isFields(next)) return;
    at[field] = next;
    at = next;
  }
  at[last] = value;
}

/** Returns the file's settings. Those that hold text are taken as written, or the node ID `02` would become `2`. */
function treeOf({ data, asWritten }: ConfigContent): Fields {
  const tree = structuredClone(data) as Fields;
  for (const { path, kind } of SETTINGS) {
    const written = read(asWritten, path);
    if (written !== undefined && kind !== 'size' && kind !== 'integer' && kind !== 'boolean')
      write(tree, path, written);
  }
  return tree;
}

interface Overlay {
  readonly sources: Map<string, { readonly source: ConfigSource; readonly origin: string }>;
  readonly error: string | null;
}

/** Merges environment variables and flags into `tree`. */
function overlay(tree: Fields, { file, env, flags }: ConfigSources): Overlay {
  const sources: Overlay['sources'] = new Map();
  for (const { path, kind } of SETTINGS) {
    if (read(tree, path) !== undefined) sources.set(path, { source: 'file', origin: file ?? '' });
    const layers = [
      { source: 'environment', origin: environmentName(path), text: env[environmentName(path)] },
      { source: 'flag', origin: `--${flagName(path)}`, text: flags[path] },
    ] as const;
    for (const { source, origin, text } of layers) {
      if (text === undefined) continue;
      const parsed = source === 'flag' ? parseSettingText(kind, text) : parseVariableText(kind, text);
      if (!parsed.ok) return { sources, error: `${path}: ${parsed.error} (${origin})` };
      write(tree, path, parsed.value);
      sources.set(path, { source, origin });
    }
  }
  return { sources, error: null };
}

/** Returns the error of the first path that cannot be used, or null. */
function expandPaths(tree: Fields): string | null {
  for (const { path, kind } of SETTINGS) {
    const value = read(tree, path);
    try {
      if (kind === 'path' && typeof value === 'string') write(tree, path, expandHome(value));
    } catch (error) {
      return `${path}: ${(error as Error).message}`;
    }
  }
  return null;
}

function authOf({ auth }: CheckedConfig): AuthConfig | null {
  if (auth === undefined) return null;
  const { root_token_file: rootTokenFile, monitor_token_file: monitorTokenFile = null, cache_ms: cacheMs } = auth;
  return { rootTokenFile, monitorTokenFile, backupTokenFile: auth.backup_token_file ?? null, cacheMs };
}

function tlsFilesOf({ id, tls }: CheckedConfig): TlsFiles | null {
  if (tls === undefined) return null;
  const files = Object.entries(tls).map(([name, file]) => [name, file?.replaceAll('{id}', id)]);
  return Object.fromEntries(files) as TlsFiles;
}

function membershipOf(checked: CheckedConfig): Pick<NodeConfig, 'bootstrap' | 'join'> {
  const bootstrap = bootstrapOf(checked);
  if (bootstrap === undefined) return { bootstrap: null, join: checked.join };
  const { nodes, replicas = null, auto_join: autoJoin, auto_replace: autoReplace } = bootstrap;
  if (autoJoin && !Object.hasOwn(nodes, checked.id)) return { bootstrap: null, join: Object.values(nodes) };
  const shards = bootstrap.shards ?? null;
  return { bootstrap: { nodes, shards, replicas, autoReplace, autoSplitBytes: checked.defaults.auto_split }, join: [] };
}

function labelsOf({ labels }: CheckedConfig, advertise: AddressPair): NodeConfig['labels'] {
  // Nodes with the same address fail together. A loopback address is that of a test, whose nodes stand for hosts.
  const { host } = parseAddress(advertise.peer)!;
  // A template such as `zone=$(ZONE)` gives an empty value where there are no zones, which must not count as a zone.
  const given = Object.entries(labels).filter(([, value]) => value !== '');
  return { ...(!isLoopback(host) && { host }), ...Object.fromEntries(given) };
}

function toNodeConfig(checked: CheckedConfig): NodeConfig {
  const { http = '127.0.0.1:7001', peer = '127.0.0.1:7101', redis } = checked.listen;
  const listen = { http, peer, ...(redis !== undefined && { redis }) };
  const advertise = { http: checked.advertise.http ?? listen.http, peer: checked.advertise.peer ?? listen.peer };
  const { raft, limits, defaults } = checked;
  return {
    id: checked.id,
    dataDir: checked.data_dir,
    listen,
    advertise,
    labels: labelsOf(checked, advertise),
    ...membershipOf(checked),
    tls: tlsFilesOf(checked),
    memoryBytes: checked.memory,
    workers: checked.workers,
    raft: {
      heartbeatMs: raft.heartbeat_ms,
      electionTimeoutMs: raft.election_timeout_ms,
      slowMarginMs: raft.slow_margin_ms,
      snapshotLogBytes: raft.snapshot_log_bytes,
    },
    disk: { stallTimeoutMs: checked.disk.stall_timeout_ms },
    shutdown: { graceMs: checked.shutdown.grace_ms, waitForMembers: checked.shutdown.wait_for_members },
    defaults: { rebuildAfterMs: defaults.rebuild_after_ms === 0 ? null : defaults.rebuild_after_ms },
    limits: {
      valueBytes: limits.value_bytes,
      readBytes: Math.max(limits.read_bytes, limits.value_bytes),
      inflightBytes: limits.inflight_bytes,
      watchers: limits.watchers,
    },
    http: { allowedHosts: checked.http.allowed_hosts, unreadyDelayMs: checked.http.unready_delay_ms },
    auth: authOf(checked),
    watch: { retentionMs: checked.watch.retention_ms, historyBytes: checked.watch.history_bytes },
    throttle: {
      minRateBytes: checked.throttle.min_rate_bytes,
      // A percentage that is set alone is the whole goal.
      latencyMs: checked.throttle.latency_ms ?? (checked.throttle.latency_percent ? 0 : DEFAULT_LATENCY_MS),
      latencyPercent: checked.throttle.latency_percent ?? 200,
    },
    cors: checked.cors,
    log: checked.log,
  };
}

/** Returns the effective configuration under the file's field names. */
function effectiveValues(checked: CheckedConfig, config: NodeConfig): Fields {
  const { listen, advertise, tls } = config;
  // With `auto`, the default depends on the hosts.
  const shards =
    config.bootstrap && config.workers !== 'auto'
      ? initialShardsOf(config.bootstrap, config.workers)
      : config.bootstrap?.shards;
  const initial = config.bootstrap && { shards: shards ?? undefined, replicas: replicasOf(config.bootstrap) };
  const bootstrap = { ...bootstrapOf(checked), ...initial };
  const { latencyMs, latencyPercent } = config.throttle;
  const throttle = { ...checked.throttle, latency_ms: latencyMs || undefined, latency_percent: latencyPercent };
  return { ...checked, listen, advertise, bootstrap, tls, throttle };
}

/** Returns the validated configuration, or a one-line error that names the field. Never throws. */
export function loadNodeConfig(sources: ConfigSources): LoadedConfig {
  const file = sources.file === undefined ? null : readConfigFile(sources.file);
  if (file?.ok === false) return file;
  const stray = unknownVariable(sources.env);
  if (stray !== null) return { ok: false, error: stray };

  const tree = file === null ? {} : treeOf(file);
  const { sources: origins, error: overlayError } = overlay(tree, sources);
  const error = overlayError ?? expandPaths(tree);
  if (error !== null) return { ok: false, error };

  const checked = configSchema.safeParse(tree, { reportInput: true });
  if (!checked.success) {
    const { issues } = checked.error;
    // A misspelled field is also reported as a missing one, which does not lead to the mistake.
    const unknown = issues.find((issue) => issue.code === 'unrecognized_keys');
    const place = unknown && file ? `${file.placeOf(unknown.path, unknown.keys[0]!)}: ` : '';
    return { ok: false, error: place + describeIssue(unknown ?? issues[0]!) };
  }
  const config = toNodeConfig(checked.data);
  const conflict =
    checkCombinations(checked.data, config.listen, config.advertise) ??
    (config.workers === 'auto' ? null : checkWorkers(config, config.workers));
  if (conflict !== null) return { ok: false, error: conflict };

  const values = effectiveValues(checked.data, config);
  const provenance: ConfigValue[] = [];
  for (const { path } of SETTINGS) {
    const value = read(values, path);
    if (value === undefined) continue;
    provenance.push({ path, value, ...(origins.get(path) ?? { source: 'default', origin: '' }) });
  }
  return { ok: true, config, provenance };
}
