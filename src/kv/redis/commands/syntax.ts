/** The arguments of the commands, for COMMAND DOCS and HELP. valkey-cli builds its hints and completion from them. */
import type { Reply } from '../protocol/reply.ts';

const EXPIRY = 'EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds';
const SCAN = 'cursor [MATCH pattern] [COUNT count]';
const LIMIT = '[LIMIT offset count]';
const SCORING = '[WEIGHTS weights] [AGGREGATE SUM|AGGREGATE MIN|AGGREGATE MAX]';

/** `[]` is optional, `<>` is required, `|` a choice and `...` a repetition. Commands without arguments are left out. */
const COMMANDS_BY_SYNTAX: Readonly<Record<string, string>> = {
  key: 'get getdel incr decr strlen type ttl pttl expiretime pexpiretime persist hgetall hlen hkeys hvals smembers scard llen zcard',
  'key...': 'mget del unlink exists touch watch sunion sinter sdiff',
  'key value': 'setnx getset append',
  '<key value>...': 'mset msetnx',
  [`key value [NX|XX] [GET] [${EXPIRY}|KEEPTTL]`]: 'set',
  [`key [${EXPIRY}|PERSIST]`]: 'getex',
  'key seconds value': 'setex',
  'key milliseconds value': 'psetex',
  'key amount': 'incrby decrby incrbyfloat',
  'key start end': 'getrange',
  'key offset value': 'setrange',
  'key newkey': 'rename renamenx',
  'key seconds [NX|XX|GT|LT]': 'expire',
  'key milliseconds [NX|XX|GT|LT]': 'pexpire',
  'key unix-time-seconds [NX|XX|GT|LT]': 'expireat',
  'key unix-time-milliseconds [NX|XX|GT|LT]': 'pexpireat',
  [`${SCAN} [TYPE type]`]: 'scan',
  pattern: 'keys',
  '[ASYNC|SYNC]': 'flushall flushdb script|flush',
  'key field': 'hget hexists hstrlen',
  'key field...': 'hmget hdel',
  'key field value': 'hsetnx',
  'key <field value>...': 'hset hmset',
  'key field amount': 'hincrby hincrbyfloat',
  [`key ${SCAN} [NOVALUES]`]: 'hscan',
  'key member': 'sismember zscore',
  'key member...': 'sadd srem smismember zrem zmscore',
  [`key ${SCAN}`]: 'sscan',
  'key [count]': 'spop srandmember lpop rpop zpopmin zpopmax',
  'key [count] [WITHVALUES]': 'hrandfield',
  'source destination member': 'smove',
  'destination key...': 'sunionstore sinterstore sdiffstore',
  'numkeys key... [LIMIT limit]': 'sintercard zintercard',
  'key element...': 'lpush rpush lpushx rpushx',
  'key index': 'lindex',
  'key index element': 'lset',
  'key count element': 'lrem',
  'key start stop': 'lrange ltrim zremrangebyrank',
  'key <BEFORE|AFTER> pivot element': 'linsert',
  'key element [RANK rank] [COUNT count] [MAXLEN length]': 'lpos',
  'source destination': 'rpoplpush',
  'source destination <LEFT|RIGHT> <LEFT|RIGHT>': 'lmove',
  'numkeys key... <LEFT|RIGHT> [COUNT count]': 'lmpop',
  'numkeys key... <MIN|MAX> [COUNT count]': 'zmpop',
  'key [NX|XX] [GT|LT] [CH] [INCR] <score member>...': 'zadd',
  'key amount member': 'zincrby',
  'key member [WITHSCORE]': 'zrank zrevrank',
  'key min max': 'zcount zlexcount zremrangebyscore zremrangebylex',
  [`key start stop [BYSCORE|BYLEX] [REV] ${LIMIT} [WITHSCORES]`]: 'zrange',
  [`destination key start stop [BYSCORE|BYLEX] [REV] ${LIMIT}`]: 'zrangestore',
  'key start stop [WITHSCORES]': 'zrevrange',
  [`key start stop [WITHSCORES] ${LIMIT}`]: 'zrangebyscore zrevrangebyscore',
  [`key start stop ${LIMIT}`]: 'zrangebylex zrevrangebylex',
  [`numkeys key... ${SCORING} [WITHSCORES]`]: 'zunion zinter',
  [`destination numkeys key... ${SCORING}`]: 'zunionstore zinterstore',
  'numkeys key... [WITHSCORES]': 'zdiff',
  'destination numkeys key...': 'zdiffstore',
  'key [count] [WITHSCORES]': 'zrandmember',
  [`key ${SCAN} [NOSCORES]`]: 'zscan',
  'key [SAMPLES count]': 'memory|usage',
  '[pattern]': 'pubsub|channels',
  'script numkeys [key]... [arg]...': 'eval eval_ro',
  'sha1 numkeys [key]... [arg]...': 'evalsha evalsha_ro',
  script: 'script|load',
  'sha1...': 'script|exists',
  'channel message': 'publish',
  'channel...': 'subscribe',
  '[channel]...': 'unsubscribe pubsub|numsub',
  'pattern...': 'psubscribe config|get',
  '[pattern]...': 'punsubscribe',
  '[protover] [AUTH username token] [SETNAME name]': 'hello',
  '[username] token': 'auth',
  '[message]': 'ping',
  message: 'echo',
  index: 'select',
  name: 'client|setname',
  '<LIB-NAME name|LIB-VER version>': 'client|setinfo',
  '[section]...': 'info',
  '<parameter value>...': 'config|set',
  '[command]...': 'command|info command|docs',
  '[FILTERBY PATTERN pattern]': 'command|list',
  'command [arg]...': 'command|getkeys',
};

export const SYNTAX: ReadonlyMap<string, string> = new Map(
  Object.entries(COMMANDS_BY_SYNTAX).flatMap(([syntax, names]) =>
    names.split(' ').map((name) => [name, syntax] as const),
  ),
);

function fieldsOf(text: string): Reply[] {
  const separator = text.includes('|') ? '|' : ' ';
  const parts = text.split(separator);
  const name = ['name', text.toLowerCase()];
  if (parts.length > 1)
    return [
      ...name,
      'type',
      separator === '|' ? 'oneof' : 'block',
      'arguments',
      parts.map((part) => ({ map: fieldsOf(part) })),
    ];
  return [
    ...name,
    'type',
    ...(/[A-Z]/.test(text) ? ['pure-token', 'token', text] : [text === 'key' ? 'key' : 'string']),
  ];
}

/** Returns a command's arguments in the format of https://valkey.io/topics/command-arguments. */
export function argumentDocs(name: string): Reply[] {
  const items = (SYNTAX.get(name) ?? '').matchAll(/(?:\[(.*?)\]|<(.*?)>|([\w-]+))(\.\.\.)?/g);
  return [...items].map(([, optional, required, word, multiple]) => {
    const flags = Object.entries({ optional, multiple }).flatMap(([status, isSet]) => (isSet ? [{ status }] : []));
    return { map: [...fieldsOf(optional ?? required ?? word!), 'flags', { set: flags }] };
  });
}
