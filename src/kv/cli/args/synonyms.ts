/** What people type who know etcdctl, redis-cli or a shell, and the commands and flags that they need instead. */

/** Expands keys that name several words, separated by `|`. */
const table = <T>(rows: Readonly<Record<string, T>>): ReadonlyMap<string, T> =>
  new Map(Object.entries(rows).flatMap(([words, value]) => words.split('|').map((word) => [word, value] as const)));

/** For a word at any level: the first of these that exists at that level is suggested. */
export const COMMAND_SYNONYMS = table({
  'set|write|update': ['put'],
  'add|new|create|make|save|grant|grant-permission': ['create', 'grant', 'add', 'put'],
  'rm|del|delete|remove|unlink': ['del', 'delete', 'revoke', 'drain'],
  'ls|keys|scan|range': ['list'],
  'get|show|read|cat|exists|describe|inspect': ['get', 'show', 'print', 'status', 'list'],
  'status|info|health|ping|stats|check|alarm|endpoint|cluster': ['status', 'verify', 'show', 'list'],
  'stop|abort': ['cancel'],
  'incrby|increment|decr|decrby': ['incr'],
  'expire|pexpire': ['touch'],
  'subscribe|psubscribe|monitor|tail': ['watch'],
  'multi|exec|mset|mget|transaction': ['txn'],
  'member|members|node': ['nodes'],
  'snapshot|snapshots': ['backup'],
  'user|users|auth|acl': ['tokens'],
  'defrag|compaction': ['compact'],
  'make-mirror|replicaof': ['mirror'],
  'server|serve|start|run': ['node'],
  logs: ['events'],
  elect: ['lock'],
  rebalance: ['balance'],
  dump: ['export'],
  load: ['import'],
  'benchmark|perf|workload': ['bench'],
  timetolive: ['show'],
});

/** For the start of a command line: the whole command to suggest. These come before all other suggestions. */
export const PHRASES = table({
  version: '--version',
  help: 'COMMAND --help',
  'setex|psetex': 'put KEY VALUE --ttl DURATION',
  setnx: 'put KEY VALUE --if-none-match "*"',
  'expireat|pexpireat': 'touch KEY --expires-at TIME',
  persist: 'touch KEY --ttl none',
  'ttl|pttl': 'get KEY --output json',
  xadd: 'log append LOG VALUE',
  'xread|xrange': 'log read LOG',
  'dbsize|count': 'list --count',
  'flushdb|flushall': 'del --prefix PREFIX',
  'save|bgsave': 'backup create',
  'snapshot restore|backup restore': 'restore',
  'move-leader': 'shards transfer-leader',
  'cluster nodes': 'nodes list',
  'cluster slots|cluster shards|shards list|shards ls': 'map',
  'config set': 'settings',
  'endpoint hashkv': 'verify',
  'get --prefix': 'list PREFIX --long',
  'get --keys-only|get --limit': 'list PREFIX',
  'get --from-key': 'list --start KEY',
  'get --count-only': 'list PREFIX --count',
  'get --print-value-only': 'get KEY',
});

/** For a flag, without its dashes: the first of these that the command has is suggested. */
export const FLAG_SYNONYMS = table({
  'host|hostname|port|p|url|u|uri|server|addr|address|e': ['endpoints'],
  'cacert|ca-cert|ca-file|cafile|tls|trusted-ca-file': ['ca'],
  'token|user|username|password|pass|auth|a|cert': ['token-file'],
  json: ['output json'],
  yaml: ['output yaml'],
  'write-out|w|format': ['output'],
  'command-timeout|dial-timeout|t': ['timeout'],
  'ex|px|expire|expires|expiry|ttl-ms': ['ttl'],
  'exat|pxat': ['expires-at'],
  'keepttl|keep-ttl': ['ttl keep'],
  'nx|if-not-exists': ['if-none-match'],
  'rev|revision': ['cursor', 'if-match'],
  'n|max|page-size': ['limit'],
  'from-key': ['start'],
  'count-only': ['count'],
  'order|desc|descend': ['reverse'],
  'pattern|match': ['prefix'],
  'f|follow|wait': ['watch'],
  'c|config-file': ['config'],
  'data-dir': ['data'],
  v: ['version'],
});
