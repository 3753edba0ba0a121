/** The commands that describe the server. Libraries call them when they connect. */
import type { KeyEstimate } from '../../api/index.ts';
import { REDIS_DATABASES } from '../../api/redis/redis-keys.ts';
import { Glob } from '../protocol/glob.ts';
import { type Bytes, CommandError, OK, type Reply } from '../protocol/reply.ts';
import { ArityError, keyword, syntaxError } from './arguments.ts';
import { REDIS_VERSION } from './connection.ts';
import { type Args, type Command, defineCommands, keysOf, type Session } from './definition.ts';
import { argumentDocs, SYNTAX } from './syntax.ts';

const MAX_PATTERNS = 64;
const NOTIFY_SETTING = 'notify-keyspace-events';
const LOCAL_SECTIONS = ['server', 'persistence', 'replication', 'cluster'];
const SUMMED_SECTIONS = ['clients', 'memory', 'stats', 'cpu'];
const NO_KEYS = 'ERR The command has no key arguments';

const describeKeys = ({ keys, expiring, ttlSumMs }: KeyEstimate): string =>
  `keys=${Math.round(keys)},expires=${Math.round(expiring)},avg_ttl=${Math.round(ttlSumMs / (expiring || 1))}`;

async function info(session: Session, args: Args): Promise<Reply> {
  const { node, caller } = session;
  // A ready check holds back the connection's first commands, so it must not wait for other nodes or for the disk.
  const named = new Set(args.length === 1 && session.expectsReadyCheck ? LOCAL_SECTIONS : args.slice(1).map(keyword));
  session.expectsReadyCheck = false;
  const wants = (section: string): boolean =>
    named.size === 0 || [section, 'all', 'default', 'everything'].some((name) => named.has(name));
  const { figures } = node;
  const [totals, databases] = await Promise.all([
    SUMMED_SECTIONS.some(wants) ? figures.totals() : {},
    wants('keyspace') ? figures.databases(caller) : [],
  ]);
  const totalsOf = (pattern: RegExp) =>
    Object.fromEntries(Object.entries(totals).filter(([name]) => pattern.test(name)));
  const occupied = [...databases].filter(([, { keys }]) => keys > 0);
  const sections = {
    Server: {
      redis_version: REDIS_VERSION,
      server_name: 'quorate',
      quorate_version: node.version,
      redis_mode: 'standalone',
      // Redisson decodes the events of RMapCache with a 4-byte `long` if this is absent or contains "Windows".
      os: process.platform,
      arch_bits: 64,
      uptime_in_seconds: Math.floor(figures.uptimeMs / 1_000),
    },
    Clients: { ...totalsOf(/_clients$/), blocked_clients: 0 },
    Memory: { ...totalsOf(/^used_memory/), maxmemory: 0, maxmemory_policy: 'noeviction' },
    Persistence: { loading: 0, rdb_bgsave_in_progress: 0, aof_enabled: 1, aof_rewrite_in_progress: 0 },
    Stats: { ...totalsOf(/^total_/), evicted_keys: 0 },
    Replication: { role: 'master', connected_slaves: 0 },
    CPU: totalsOf(/^used_cpu/),
    Cluster: { cluster_enabled: 0 },
    Keyspace: Object.fromEntries(occupied.map(([database, estimate]) => [`db${database}`, describeKeys(estimate)])),
  };
  const texts = Object.entries(sections)
    .filter(([title]) => wants(title.toLowerCase()))
    .map(([title, fields]) =>
      [`# ${title}`, ...Object.entries(fields).map((field) => field.join(':')), ''].join('\r\n'),
    );
  return { verbatim: texts.join('\r\n'), format: 'txt' };
}

function configGet({ node }: Session, args: Args): Reply {
  if (args.length - 2 > MAX_PATTERNS) throw new CommandError(`ERR too many patterns: the limit is ${MAX_PATTERNS}`);
  const settings = {
    appendonly: 'yes',
    appendfsync: 'always',
    'cluster-enabled': 'no',
    databases: String(REDIS_DATABASES),
    maxmemory: '0',
    'maxmemory-policy': 'noeviction',
    [NOTIFY_SETTING]: 'g$xKE',
    'proto-max-bulk-len': String(node.valueBytes),
    save: '',
    timeout: '0',
  };
  const found = new Map<string, Bytes[]>();
  for (const pattern of args.slice(2)) {
    const glob = new Glob(pattern.toLowerCase());
    // Clients look for a name in the reply as they have spelled it.
    for (const [name, value] of Object.entries(settings))
      if (glob.matches(name) && !found.has(name)) found.set(name, [/[[*?]/.test(pattern) ? name : pattern, value]);
  }
  return { map: [...found.values()].flat() };
}

/** Libraries enable notifications before they subscribe. They are always on, or one token could disable another's. */
function configSet(_session: Session, args: Args): Reply {
  if (args.length % 2 === 1) throw syntaxError();
  for (let at = 2; at < args.length; at += 2) {
    const failed = `ERR CONFIG SET failed (possibly related to argument '${keyword(args[at]!)}')`;
    if (keyword(args[at]!) !== NOTIFY_SETTING)
      throw new CommandError(`${failed} - not supported; administer Quorate with the 'quorate' command`);
    if (/[^Ag$lshzxeKEtmdn]/.test(args[at + 1]!))
      throw new CommandError(`${failed} - Invalid event class character. Use 'Ag$lshzxeKEtmdn'.`);
  }
  return OK;
}

export const SERVER_COMMANDS = defineCommands('server', [
  { name: 'info', arity: -1, serve: info },
  { name: 'config|get', arity: -3, serve: configGet },
  { name: 'config|set', arity: -4, serve: configSet },
  {
    name: 'time',
    arity: 1,
    run: ({ nowMs }) => [String(Math.floor(nowMs / 1_000)), String((nowMs % 1_000) * 1_000)],
  },
]);

/** What COMMAND needs of the table that it is part of. */
interface Table {
  all(): readonly Command[];
  /** @throws CommandError */
  find(args: Args): Command;
}

const topName = ({ name }: Command): string => name.split('|')[0]!;

function describe(name: string, commands: readonly Command[]): Reply {
  const command = commands.find((entry) => entry.name === name);
  const subcommands = commands.filter((entry) => entry.name.startsWith(`${name}|`));
  if (command === undefined && subcommands.length === 0) return null;
  const { keys, access, run, allowsAnonymous, inBlock } = command ?? {};
  const flags = Object.entries({
    write: access === 'readwrite',
    readonly: access === 'read',
    noscript: run === undefined,
    no_auth: allowsAnonymous,
    no_multi: inBlock === 'rejected',
    movablekeys: keys !== undefined && 'countAt' in keys,
  }).flatMap(([status, isSet]) => (isSet ? [{ status }] : []));
  const fixed = Number(keys !== undefined && 'hasDestination' in keys);
  const positions =
    keys === undefined || 'countAt' in keys ? [fixed, fixed, fixed] : [keys.first, keys.last, keys.step];
  // The three sets are the ACL categories, tips and key specifications.
  const details = [{ set: [] }, { set: [] }, { set: [] }, subcommands.map((entry) => describe(entry.name, commands))];
  return [name, command?.arity ?? -2, { set: flags }, ...positions, ...details];
}

/** Returns a name and its documentation, or nothing if there is no such command. */
function document(name: string, commands: readonly Command[]): Reply[] {
  const subcommands = commands.filter((entry) => entry.name.startsWith(`${name}|`));
  const command = commands.find((entry) => entry.name === name) ?? subcommands[0];
  if (command === undefined) return [];
  const summary = `See https://valkey.io/commands/${name.replace('|', '-')}`;
  const fields: Reply[] = ['summary', summary, 'group', command.family];
  if (SYNTAX.has(name)) fields.push('arguments', argumentDocs(name));
  if (subcommands.length > 0)
    fields.push('subcommands', { map: subcommands.flatMap((entry) => document(entry.name, commands)) });
  return [name, { map: fields }];
}

function list(commands: readonly Command[], [filter, kind, pattern, ...rest]: Args): Reply {
  if (filter !== undefined && (keyword(filter) !== 'filterby' || pattern === undefined || rest.length > 0))
    throw syntaxError();
  if (kind !== undefined && keyword(kind) !== 'pattern')
    throw new CommandError('ERR syntax error: Quorate has no modules or ACL categories; filter by PATTERN');
  const glob = new Glob(pattern?.toLowerCase() ?? '*');
  return [...new Set(commands.flatMap((command) => [topName(command), command.name]))].filter((name) =>
    glob.matches(name),
  );
}

function getKeys(table: Table, args: Args): Reply {
  let command: Command;
  try {
    command = table.find(args);
  } catch (error) {
    if (!(error instanceof CommandError)) throw error;
    if (!(error instanceof ArityError)) throw new CommandError('ERR Invalid command specified');
    const hasKeys = table.all().some(({ name, keys }) => keys !== undefined && name === keyword(args[0]!));
    throw new CommandError(hasKeys ? 'ERR Invalid number of arguments specified for command' : NO_KEYS);
  }
  if (command.keys === undefined) throw new CommandError(NO_KEYS);
  return keysOf(command, args);
}

/** Defines a command's HELP subcommand, to which the error for an unknown subcommand refers. */
const helping = (table: Table, container: string): Omit<Command, 'family'> => ({
  name: `${container}|help`,
  arity: 2,
  serve: () =>
    table
      .all()
      .filter(({ name }) => name.startsWith(`${container}|`))
      .map(({ name }) => ({ status: `${name.toUpperCase().replace('|', ' ')} ${SYNTAX.get(name) ?? ''}`.trim() })),
});

/** Returns COMMAND with its subcommands, and the HELP of all commands that have subcommands. */
export function introspectionCommands(table: Table): Command[] {
  const names = (): string[] => [...new Set(table.all().map(topName))];
  const asked = (args: Args): string[] => {
    if (args.length - 2 > 1_000) throw new CommandError('ERR too many command names: the limit is 1000');
    return args.length > 2 ? args.slice(2).map(keyword) : names();
  };
  const describeAll = (_session: Session, args: Args): Reply => asked(args).map((name) => describe(name, table.all()));
  return defineCommands('server', [
    { name: 'command', arity: -1, serve: describeAll },
    { name: 'command|info', arity: -2, serve: describeAll },
    { name: 'command|count', arity: 2, serve: () => names().length },
    { name: 'command|list', arity: -2, serve: (_session, args) => list(table.all(), args.slice(2)) },
    {
      name: 'command|docs',
      arity: -2,
      serve: (_session, args) => ({ map: asked(args).flatMap((name) => document(name, table.all())) }),
    },
    { name: 'command|getkeys', arity: -3, serve: (_session, args) => getKeys(table, args.slice(2)) },
    ...['client', 'command', 'config', 'memory', 'pubsub', 'script'].map((container) => helping(table, container)),
  ]);
}
