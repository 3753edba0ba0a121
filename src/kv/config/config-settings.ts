/**
 * Lists the node settings and parses their text form. The path in the file (`raft.heartbeat_ms`) determines the
 * variable (`QUORATE_RAFT_HEARTBEAT_MS`) and the flag (`--raft-heartbeat-ms`).
 */
import { didYouMean, similar } from '../api/text/similar.ts';

/** As text, a list is `a,b` and a map is `k=v,k=v`. A path may begin with `~/`. */
export type SettingKind = 'text' | 'path' | 'size' | 'integer' | 'boolean' | 'list' | 'map';

export interface Setting {
  /** Dotted path in the file. */
  readonly path: string;
  readonly kind: SettingKind;
  readonly describe: string;
}

export const SETTINGS: readonly Setting[] = [
  { path: 'id', kind: 'text', describe: 'Node ID, unique in the cluster' },
  { path: 'data_dir', kind: 'path', describe: 'Data directory' },
  { path: 'listen.http', kind: 'text', describe: 'Listen address for clients (host:port)' },
  { path: 'listen.peer', kind: 'text', describe: 'Listen address for peers (host:port)' },
  { path: 'listen.redis', kind: 'text', describe: 'Listen address for the Redis protocol (host:port; default: off)' },
  {
    path: 'advertise.http',
    kind: 'text',
    describe: 'Address advertised to clients (default: listen.http)',
  },
  { path: 'advertise.peer', kind: 'text', describe: 'Address advertised to peers (default: listen.peer)' },
  { path: 'labels', kind: 'map', describe: 'Placement labels, e.g. zone=a,host=h1' },
  { path: 'bootstrap.nodes', kind: 'map', describe: 'Initial nodes of a new cluster, e.g. n1=host:port,n2=host:port' },
  { path: 'bootstrap.shards', kind: 'integer', describe: 'Initial shards (default: one for every three nodes)' },
  {
    path: 'bootstrap.replicas',
    kind: 'integer',
    describe: 'Replicas per shard (default: 3, or 2 with two nodes)',
  },
  { path: 'bootstrap.auto_join', kind: 'boolean', describe: 'Join bootstrap.nodes if this node is not one of them' },
  { path: 'bootstrap.auto_replace', kind: 'boolean', describe: 'Create the cluster with auto-replace on' },
  {
    path: 'join',
    kind: 'list',
    describe: 'Comma-separated peer addresses of a cluster to join',
  },
  { path: 'tls.cert_file', kind: 'path', describe: "This node's PEM certificate; {id} stands for the node ID" },
  { path: 'tls.key_file', kind: 'path', describe: 'Private key of tls.cert_file' },
  { path: 'tls.ca_file', kind: 'path', describe: 'CA certificates that peers are verified against' },
  { path: 'tls.api_cert_file', kind: 'path', describe: 'Certificate shown to clients (default: tls.cert_file)' },
  { path: 'tls.api_key_file', kind: 'path', describe: 'Private key of tls.api_cert_file' },
  { path: 'insecure', kind: 'boolean', describe: 'Allow listening beyond loopback without TLS and authentication' },
  { path: 'memory', kind: 'size', describe: "Memory to plan for, e.g. 512MiB (default: the container's limit)" },
  { path: 'workers', kind: 'text', describe: 'Processes of the node: 1 to 64, or auto for one per two cores' },
  { path: 'raft.heartbeat_ms', kind: 'integer', describe: 'Heartbeat interval' },
  { path: 'raft.election_timeout_ms', kind: 'integer', describe: 'Election timeout' },
  { path: 'raft.slow_margin_ms', kind: 'integer', describe: 'Extra delay that does not make a node slow' },
  { path: 'raft.snapshot_log_bytes', kind: 'size', describe: 'Log retained for a lagging replica' },
  {
    path: 'disk.stall_timeout_ms',
    kind: 'integer',
    describe: 'Exit after the disk has stalled this long; 0 for never',
  },
  { path: 'shutdown.grace_ms', kind: 'integer', describe: 'Time from SIGTERM until the supervisor kills the node' },
  { path: 'shutdown.wait_for_members', kind: 'boolean', describe: 'Delay a stop until missing members return' },
  { path: 'defaults.rebuild_after_ms', kind: 'integer', describe: 'Default of the rebuild-after setting; 0 for off' },
  { path: 'defaults.auto_split', kind: 'size', describe: 'The auto-split setting of a new cluster (default: off)' },
  { path: 'limits.value_bytes', kind: 'size', describe: 'Maximum value size' },
  { path: 'limits.read_bytes', kind: 'size', describe: 'Maximum total size of the values in one atomic read' },
  { path: 'limits.inflight_bytes', kind: 'size', describe: 'Memory for requests and unread responses' },
  { path: 'limits.watchers', kind: 'integer', describe: 'Maximum open watches before new ones get 429' },
  { path: 'auth.root_token_file', kind: 'path', describe: 'File with the root token; enables authentication' },
  { path: 'auth.monitor_token_file', kind: 'path', describe: 'File with a token for metrics and cluster status' },
  { path: 'auth.backup_token_file', kind: 'path', describe: 'File with a token for taking backups' },
  { path: 'auth.cache_ms', kind: 'integer', describe: 'How long tokens are trusted without reaching the controller' },
  { path: 'watch.retention_ms', kind: 'integer', describe: 'How long changes are kept for watches to resume' },
  { path: 'watch.history_bytes', kind: 'size', describe: 'Maximum size of the change history per shard' },
  { path: 'throttle.min_rate_bytes', kind: 'size', describe: 'Background work per second under any client load' },
  { path: 'throttle.latency_ms', kind: 'integer', describe: "The clients' p99 that background work may cause" },
  { path: 'throttle.latency_percent', kind: 'integer', describe: 'The same as a percentage of the p99 at rest' },
  { path: 'http.allowed_hosts', kind: 'list', describe: 'Comma-separated names allowed in the Host header' },
  { path: 'http.unready_delay_ms', kind: 'integer', describe: 'Time for a load balancer to notice an unready node' },
  { path: 'cors.origins', kind: 'list', describe: 'Comma-separated allowed CORS origins' },
  { path: 'log.level', kind: 'text', describe: 'Log level: fatal, error, warn, info, debug, trace or silent' },
];

export const environmentName = (path: string): string => `QUORATE_${path.replaceAll('.', '_').toUpperCase()}`;

/** Without the leading dashes. */
export const flagName = (path: string): string => path.replaceAll(/[._]/g, '-');

/** The variables that the program reads, apart from the node's settings. */
const PROGRAM_VARIABLES: readonly string[] = [
  'QUORATE_ENDPOINTS',
  'QUORATE_CA',
  'QUORATE_CLUSTER_ID',
  'QUORATE_TOKEN',
  'QUORATE_TOKEN_FILE',
  'QUORATE_TO_CA',
  'QUORATE_TO_TOKEN',
  'QUORATE_FROM_PASSWORD',
  'QUORATE_CONFIG',
  'QUORATE_OUTPUT',
  'QUORATE_LEVELDB',
];

/** The variables of the node's settings, followed by all other `QUORATE_*` variables. */
export const KNOWN_VARIABLES: ReadonlySet<string> = new Set([
  ...SETTINGS.map((setting) => environmentName(setting.path)),
  ...PROGRAM_VARIABLES,
  'QUORATE_DEV_CHILD',
  'QUORATE_FENCING_TOKEN',
  'QUORATE_LOCK_VALUE',
]);

/** Kubernetes and Docker links inject these for services named `quorate*`. */
const SERVICE_LINK = /^QUORATE_(?:[A-Z0-9_]+_)?(?:SERVICE_HOST|SERVICE_PORT(?:_.*)?|PORT(?:_.*)?)$/;

type Environment = Readonly<Record<string, string | undefined>>;

/** Returns the error for the first unrecognized `QUORATE_*` variable, which is probably a typo, or null. */
export function unknownVariable(env: Environment): string | null {
  const name = Object.keys(env)
    .sort()
    .find((each) => each.startsWith('QUORATE_') && !KNOWN_VARIABLES.has(each) && !SERVICE_LINK.test(each));
  if (name === undefined) return null;
  return `${name}: unknown environment variable${didYouMean(similar(name.toUpperCase(), [...KNOWN_VARIABLES]))}`;
}

/** Returns the end of the error for an unknown field of the file, which says what was probably meant. */
export function unknownFieldHint(section: readonly string[], name: string): string {
  const paths = SETTINGS.map(({ path }) => path.split('.'));
  const dotted = paths.find((path) => path.length > 1 && path.join('.') === [...section, name].join('.'));
  if (dotted !== undefined) return `; write it as ${dotted[0]}: { ${dotted[1]}: … }`;
  const word = name.replaceAll(/-|(?<=[a-z])(?=[A-Z])/g, '_').toLowerCase();
  const siblings = paths.filter((path) => section.every((field, i) => path[i] === field));
  const found = similar(word, [...new Set(siblings.map((path) => path[section.length]!))]);
  if (found.length > 0) return didYouMean(found.map((field) => [...section, field].join('.')));
  // The field may be indented wrongly, or be spelled like its flag.
  const elsewhere = paths.filter((path) => path.at(-1) === word || path.join('_') === word);
  return didYouMean(elsewhere.map((path) => path.join('.')));
}

/**
 * A shell removes quotes, but `docker --env-file` and the lists of Compose and Kubernetes keep them, and `"/data"` would
 * be a relative path. Quotes are rejected instead of removed, because each tool has other rules for the text in them.
 */
const isQuoted = (text: string, hasItems: boolean): boolean =>
  (hasItems ? text.split(/[,=]/) : [text]).some((part) => /^\s*["'“”„‘’]/.test(part));
const REMOVE_QUOTES = 'has quotes in its value; remove the quotes, which a shell drops but docker --env-file keeps';

/** Returns the error for the first variable with quotes that is no setting of the node, or null. It omits the value. */
export function quotedVariable(env: Environment): string | null {
  for (const name of PROGRAM_VARIABLES) {
    const text = env[name] ?? '';
    if (name !== 'QUORATE_FROM_PASSWORD') {
      if (isQuoted(text, name === 'QUORATE_ENDPOINTS')) return `${name}: ${REMOVE_QUOTES}`;
    } else if (/^(["']).*\1$/s.test(text)) {
      return `${name}: ${REMOVE_QUOTES}, or use --from-password-file if they belong to the password`;
    }
  }
  return null;
}

export type ParsedText =
  { readonly ok: true; readonly value: unknown } | { readonly ok: false; readonly error: string };

const splitList = (text: string): string[] =>
  text
    .split(',')
    .map((item) => item.trim())
    .filter((item) => item !== '');

/** Parses the value of a variable or flag. The schema checks ranges later. */
export function parseSettingText(kind: SettingKind, text: string): ParsedText {
  if (isQuoted(text, kind === 'list' || kind === 'map')) return { ok: false, error: REMOVE_QUOTES };
  switch (kind) {
    case 'text':
    case 'path':
    case 'size':
      return { ok: true, value: text };
    case 'integer':
      return /^-?[0-9]+$/.test(text.trim())
        ? { ok: true, value: Number(text) }
        : { ok: false, error: `must be an integer, not ${JSON.stringify(text)}` };
    case 'boolean':
      return /^(?:true|false|1|0)$/.test(text)
        ? { ok: true, value: text === 'true' || text === '1' }
        : { ok: false, error: `must be true or false, not ${JSON.stringify(text)}` };
    case 'list':
      return { ok: true, value: splitList(text) };
    case 'map': {
      const entries: [string, string][] = [];
      for (const item of splitList(text)) {
        const at = item.indexOf('=');
        if (at < 1)
          return { ok: false, error: `must have the form name=value,name=value, not ${JSON.stringify(text)}` };
        const name = item.slice(0, at).trim();
        if (entries.some(([other]) => other === name)) return { ok: false, error: `${name} is listed twice` };
        entries.push([name, item.slice(at + 1).trim()]);
      }
      return { ok: true, value: Object.fromEntries(entries) };
    }
  }
}

/** Like `parseSettingText`, but also rejects the rest of a line that `docker --env-file` keeps in a variable. */
export function parseVariableText(kind: SettingKind, text: string): ParsedText {
  const parsed = parseSettingText(kind, text);
  if (!parsed.ok) return parsed;
  const shown = JSON.stringify(text);
  if (/\s#/.test(text))
    return { ok: false, error: `has a comment in its value ${shown}; move it to a line of its own` };
  if (kind === 'path' && text !== text.trim()) return { ok: false, error: `has white space around its value ${shown}` };
  return parsed;
}
