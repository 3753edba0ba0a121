/** The commands of Valkey that Quorate does not have, each with the limit that its error names. */

const LIMITS: Readonly<Record<string, string>> = {
  'Quorate has no blocking commands, which job queues need':
    'blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin',
  'Quorate has no geospatial indexes':
    'geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch geosearchstore',
  'Quorate has no streams':
    'xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim',
  'Quorate has no bitmaps or HyperLogLogs':
    'bitcount bitfield bitfield_ro bitop bitpos getbit setbit pfadd pfcount pfdebug pfmerge pfselftest',
  'only whole keys expire in Quorate':
    'hexpire hexpireat hexpiretime hgetex hpersist hpexpire hpexpireat hpexpiretime hpttl hsetex httl',
  'every Quorate node serves all keys; connect to it as to a standalone server':
    'asking client|capa cluster sentinel pubsub|shardchannels pubsub|shardnumsub spublish ssubscribe sunsubscribe',
  'Quorate replicates by Raft, and a majority has stored every write that it acknowledges':
    'failover psync replconf replicaof role slaveof sync wait waitaof bgrewriteaof bgsave lastsave save',
  'the number of a database is part of the name of each of its keys': 'swapdb',
  'Quorate has no functions; use EVAL': 'fcall fcall_ro function',
  'Quorate has no script debugger': 'script|debug script|show',
  'Quorate has no client-side caching': 'client|tracking client|caching client|trackinginfo client|getredir',
  'Quorate never evicts keys': 'object client|no-evict client|no-touch',
  "administer Quorate with the 'quorate' command":
    'acl commandlog debug latency module monitor shutdown slowlog config|resetstat config|rewrite client|kill ' +
    'client|list client|pause client|unpause client|unblock memory|stats memory|doctor memory|purge',
  'see COMMAND LIST for the commands of Quorate':
    'copy delifeq dump hgetdel lcs lolwut migrate move msetex restore substr sort sort_ro randomkey client|info client|reply',
};

export const UNSUPPORTED: ReadonlyMap<string, string> = new Map(
  Object.entries(LIMITS).flatMap(([limit, names]) => names.split(' ').map((name) => [name, limit] as const)),
);
