/**
 * Validates node configuration: single fields with zod, cross-field rules in `checkCombinations`. Every error is one
 * line that starts with the field name.
 *
 * `npm run build:chart` converts this schema to JSON Schema for the Helm chart. A `refine` cannot be converted, so its
 * `meta` states the rule in JSON Schema. The chart's validate-config.yaml repeats the cross-field rules.
 */

import * as z from 'zod';
import { isLoopback, isWildcard, parseAddress } from '../../raft/transport/address.ts';
import {
  MAX_CLUSTER_REPLICAS,
  MAX_CLUSTER_SHARDS,
  MAX_CLUSTER_TEXT_LENGTH,
  MAX_PLAN_LATENCY_MS,
  MAX_WORKERS,
  NODE_ID,
  READ_BYTES_DEFAULT,
  VALUE_BYTES_DEFAULT,
} from '../api/limits/cluster-limits.ts';
import { bytesOfSize } from '../api/text/byte-size.ts';
import { unknownFieldHint } from './config-settings.ts';

const LOG_LEVELS = ['fatal', 'error', 'warn', 'info', 'debug', 'trace', 'silent'] as const;
export type LogLevel = (typeof LOG_LEVELS)[number];

const DEFAULT_REPLICAS = 3;
const MAX_JOIN_ADDRESSES = 32;

const shortText = z
  .string()
  .max(MAX_CLUSTER_TEXT_LENGTH, { error: `must have at most ${MAX_CLUSTER_TEXT_LENGTH} characters` });
const address = shortText
  .refine((text) => parseAddress(text) !== null, {
    error: 'must be host:port with a port from 1 to 65535',
  })
  .meta({ pattern: '^.+:[0-9]{1,5}$' });
const nodeId = z.string().regex(NODE_ID, {
  error: 'must be 1 to 63 letters, digits, dots, dashes or underscores, beginning and ending with a letter or digit',
});
const integer = (min: number, max: number) =>
  z
    .int({ error: (issue) => (issue.code === 'invalid_type' ? undefined : 'must be an integer') })
    .min(min, { error: `must be at least ${min}` })
    .max(max, { error: `must be at most ${max}` });
const delayOrNever = (maxMs: number) =>
  integer(0, maxMs)
    .refine((ms) => ms === 0 || ms >= 1_000, { error: 'must be 0 or at least 1000' })
    .meta({ anyOf: [{ const: 0 }, { minimum: 1_000 }] });

/** The final `B` is optional, which allows plain numbers and the `512Mi` of Kubernetes. */
const bytesOf = (value: unknown): number | null =>
  typeof value === 'object' ? null : (bytesOfSize(`${value}`) ?? bytesOfSize(`${value}B`));
const size = (min: string, max?: string) =>
  z
    .unknown()
    .refine((value) => bytesOf(value) !== null, {
      error: 'must be a positive size in B, KiB, MiB, GiB or TiB',
      abort: true,
    })
    .refine((value) => bytesOf(value)! >= bytesOf(min)!, { error: `must be at least ${min}` })
    .refine((value) => max === undefined || bytesOf(value)! <= bytesOf(max)!, { error: `must be at most ${max}` })
    .meta({
      type: ['number', 'string'],
      minimum: 1,
      pattern: '^[0-9]+([.][0-9]+)?([KMGT]i)?B?$',
      'x-size': { min, max },
    })
    .transform((value) => bytesOf(value)!);

const origin = z
  .string()
  .refine((text) => text === '*' || (URL.canParse(text) && new URL(text).origin === text), {
    error: 'must be an origin like https://console.example.com, without a path, or "*"',
  })
  .refine((text) => text === '*' || !text.includes('*'), { error: 'must be an exact origin or "*"' })
  .meta({ pattern: '^([*]|[a-z]+://[^A-Z/*?#@ ]+)$' });

const hostName = shortText.regex(/^(?:\*|[\w.-]+)$/, {
  error: 'must be a host name like kv.example.com, without a port, or "*"',
});

const filePath = z.string().min(1, { error: 'must be a file path' });

const addressPair = z.strictObject({ http: address.optional(), peer: address.optional() });

const isWorkerCount = (value: unknown): boolean => /^[1-9]\d*$/.test(`${value}`) && Number(value) <= MAX_WORKERS;

const workers = z
  .unknown()
  .refine((value) => value === 'auto' || (typeof value !== 'object' && isWorkerCount(value)), {
    error: `must be auto or an integer from 1 to ${MAX_WORKERS}`,
  })
  .transform((value) => (value === 'auto' ? value : Number(value)));

/** Applied to the file's content after environment variables and flags are merged into it. */
export const configSchema = z.strictObject({
  id: nodeId,
  data_dir: z.string().min(1, { error: 'must be a directory path' }),
  listen: addressPair.extend({ redis: address.optional() }).prefault({}),
  advertise: addressPair.prefault({}),
  labels: z.record(shortText, shortText).prefault({}),
  bootstrap: z
    .strictObject({
      nodes: z.record(nodeId, address),
      shards: integer(1, MAX_CLUSTER_SHARDS).optional(),
      replicas: integer(1, MAX_CLUSTER_REPLICAS).optional(),
      auto_join: z.boolean().default(false),
      auto_replace: z.boolean().default(false),
    })
    .optional(),
  join: z
    .array(address)
    .max(MAX_JOIN_ADDRESSES, { error: `must have at most ${MAX_JOIN_ADDRESSES} addresses` })
    .prefault([]),
  tls: z
    .strictObject({
      cert_file: filePath,
      key_file: filePath,
      ca_file: filePath,
      api_cert_file: filePath.optional(),
      api_key_file: filePath.optional(),
    })
    .optional(),
  insecure: z.boolean().default(false),
  memory: size('256MiB').optional(),
  workers: workers.default(1),
  raft: z
    .strictObject({
      heartbeat_ms: integer(5, 60_000).default(100),
      election_timeout_ms: integer(20, 600_000).default(1000),
      slow_margin_ms: integer(5, 600_000).default(25),
      snapshot_log_bytes: size('64KiB', '1TiB').default(67_108_864),
    })
    .prefault({}),
  disk: z.strictObject({ stall_timeout_ms: delayOrNever(86_400_000).default(20_000) }).prefault({}),
  shutdown: z
    .strictObject({ grace_ms: integer(0, 86_400_000).default(60_000), wait_for_members: z.boolean().default(false) })
    .prefault({}),
  defaults: z
    .strictObject({
      rebuild_after_ms: delayOrNever(604_800_000).optional(),
      // Not under `bootstrap`, so that one environment suits both the initial members and the nodes that have `join`.
      auto_split: size('1KiB').optional(),
    })
    .prefault({}),
  limits: z
    .strictObject({
      value_bytes: size('1B', '16MiB').default(VALUE_BYTES_DEFAULT),
      read_bytes: size('4MiB', '64MiB').default(READ_BYTES_DEFAULT),
      inflight_bytes: size('64KiB', '64GiB').optional(),
      watchers: integer(0, 1_000_000).default(4_096),
    })
    .prefault({}),
  http: z
    .strictObject({
      allowed_hosts: z.array(hostName).prefault([]),
      unready_delay_ms: integer(0, 300_000).default(8_000),
    })
    .prefault({}),
  auth: z
    .strictObject({
      root_token_file: filePath,
      monitor_token_file: filePath.optional(),
      backup_token_file: filePath.optional(),
      cache_ms: integer(2_000, 604_800_000).default(300_000),
    })
    .optional(),
  watch: z
    .strictObject({
      retention_ms: integer(1_000, 604_800_000).default(600_000),
      history_bytes: size('64KiB', '1TiB').default(268_435_456),
    })
    .prefault({}),
  throttle: z
    .strictObject({
      min_rate_bytes: size('64KiB', '1TiB').default(524_288),
      latency_ms: integer(1, MAX_PLAN_LATENCY_MS).optional(),
      latency_percent: integer(110, 10_000).optional(),
    })
    .prefault({}),
  cors: z.strictObject({ origins: z.array(origin).prefault([]) }).prefault({}),
  log: z.strictObject({ level: z.enum(LOG_LEVELS).default('info') }).prefault({}),
});

export type CheckedConfig = z.output<typeof configSchema>;

const typeName = (value: unknown): string => {
  if (value === null) return 'null';
  if (Array.isArray(value)) return 'a list';
  return typeof value === 'object' ? 'a mapping' : `${JSON.stringify(value)}`;
};

const EXPECTED: Readonly<Record<string, string>> = {
  string: 'a string',
  number: 'an integer',
  int: 'an integer',
  object: 'a mapping',
  record: 'a mapping',
  array: 'a list',
  boolean: 'true or false',
};

/** Formats a zod issue as `field: problem`. */
export function describeIssue(issue: z.core.$ZodIssue): string {
  const path = issue.path.join('.');
  switch (issue.code) {
    case 'unrecognized_keys':
      return `${[...issue.path, issue.keys[0]].join('.')}: unknown field${unknownFieldHint(issue.path.map(String), issue.keys[0]!)}`;
    case 'invalid_type': {
      if (issue.input === undefined) return `${path}: is required`;
      const expected = EXPECTED[issue.expected] ?? issue.expected;
      const hint = issue.expected === 'string' && issue.input === null ? '; put text such as null or ~ in quotes' : '';
      return `${path || 'configuration'}: must be ${expected}, not ${typeName(issue.input)}${hint}`;
    }
    case 'invalid_value':
      return `${path}: must be one of ${issue.values.join(', ')}, not ${typeName(issue.input)}`;
    case 'invalid_key':
      return `${path}: ${issue.issues[0]?.message ?? 'invalid name'}`;
    default:
      return `${path}: ${issue.message}${typeof issue.input === 'object' ? '' : `, not ${typeName(issue.input)}`}`;
  }
}

/** Returns the effective `bootstrap` section. With `join`, one without nodes is ignored, so nodes can share a file. */
export function bootstrapOf(config: CheckedConfig): CheckedConfig['bootstrap'] {
  const { bootstrap, join } = config;
  const empty = bootstrap !== undefined && Object.keys(bootstrap.nodes).length === 0;
  return empty && join.length > 0 ? undefined : bootstrap;
}

function checkJoin(config: CheckedConfig): string | null {
  const { join } = config;
  if (join.length > 0 && bootstrapOf(config) !== undefined) return 'join: cannot be combined with bootstrap';
  const duplicate = join.findIndex((peer, i) => join.indexOf(peer) !== i);
  return duplicate === -1
    ? null
    : `join.${duplicate}: has the same address ${join[duplicate]} as join.${join.indexOf(join[duplicate]!)}`;
}

function checkBootstrap(config: CheckedConfig): string | null {
  const bootstrap = bootstrapOf(config);
  if (bootstrap === undefined) return null;
  const ids = Object.keys(bootstrap.nodes);
  if (ids.length < 2) return `bootstrap.nodes: must list at least two nodes, not ${ids.length}`;
  if (!ids.includes(config.id) && !bootstrap.auto_join) {
    return `bootstrap.nodes: must contain this node's id ${config.id}; found ${ids.join(', ')}`;
  }
  const seen = new Map<string, string>();
  for (const [id, peer] of Object.entries(bootstrap.nodes)) {
    const other = seen.get(peer);
    if (other !== undefined) return `bootstrap.nodes.${id}: has the same address ${peer} as ${other}`;
    seen.set(peer, id);
  }
  const { replicas } = bootstrap;
  if (replicas === undefined) return null;
  if (replicas < 2) return 'bootstrap.replicas: must be at least 2';
  if (replicas > ids.length) {
    return `bootstrap.replicas: ${replicas} exceeds the number of nodes (${ids.length})`;
  }
  return null;
}

function checkExposure(
  { tls, auth, insecure }: CheckedConfig,
  listen: Readonly<Record<string, string>>,
): string | null {
  const exposed = Object.entries(listen).find(([, text]) => !isLoopback(parseAddress(text)!.host));
  const missing = [
    ...(tls === undefined ? ['tls.cert_file', 'tls.key_file', 'tls.ca_file'] : []),
    ...(auth === undefined ? ['auth.root_token_file'] : []),
  ];
  if (insecure || exposed === undefined || missing.length === 0) return null;
  return (
    `listen.${exposed[0]}: ${exposed[1]} is not a loopback address, so it needs TLS and authentication; ` +
    `run 'quorate certs create' and set ${missing.join(', ')}, or set insecure: true on a trusted network`
  );
}

/** Returns the first violated cross-field rule, or null. `listen` and `advertise` have their defaults applied. */
export function checkCombinations(
  config: CheckedConfig,
  listen: { readonly http: string; readonly peer: string; readonly redis?: string },
  advertise: { readonly http: string; readonly peer: string },
): string | null {
  if (config.raft.heartbeat_ms * 2 >= config.raft.election_timeout_ms) {
    return 'raft.heartbeat_ms: must be less than election_timeout_ms / 2';
  }
  if ((config.limits.inflight_bytes ?? Number.POSITIVE_INFINITY) < config.limits.value_bytes * 2) {
    return 'limits.inflight_bytes: must be at least twice limits.value_bytes';
  }
  if ((config.tls?.api_cert_file === undefined) !== (config.tls?.api_key_file === undefined)) {
    return 'tls.api_key_file: must be set together with tls.api_cert_file';
  }
  if (listen.http === listen.peer) return `listen.peer: is the same address as listen.http (${listen.http})`;
  if (listen.redis === listen.http || listen.redis === listen.peer)
    return `listen.redis: is the same address as another listener (${listen.redis})`;
  if (isWildcard(parseAddress(advertise.http)!.host))
    return `advertise.http: must be an address that clients can reach, not ${advertise.http}`;
  if (isWildcard(parseAddress(advertise.peer)!.host))
    return `advertise.peer: must be an address that nodes can reach, not ${advertise.peer}`;
  return checkJoin(config) ?? checkBootstrap(config) ?? checkExposure(config, listen);
}

/** The initial number of replicas per shard. */
export const replicasOf = (bootstrap: {
  readonly nodes: Readonly<Record<string, string>>;
  readonly replicas: number | null;
}): number => bootstrap.replicas ?? Math.min(DEFAULT_REPLICAS, Object.keys(bootstrap.nodes).length);
