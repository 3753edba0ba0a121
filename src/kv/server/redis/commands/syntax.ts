/** The arguments of the commands, for COMMAND DOCS and HELP. valkey-cli builds its hints and completion from them. */
import type { Reply } from '../protocol/reply.js';

const EXPIRY = 'EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds';
const SCAN = 'cursor [MATCH pattern] [COUNT count]';

/** `[]` is optional, `<>` is required, `|` a choice and `...` a repetition. Commands without arguments are left out. */
const COMMANDS_BY_SYNTAX: Readonly<Record<string, string>> = {
  key: 'get getdel incr decr strlen type ttl pttl expiretime pexpiretime persist hgetall hlen hkeys hvals smembers scard',
  'key...': 'mget del unlink exists watch',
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
  '[ASYNC|SYNC]': 'flushdb script|flush',
  'key field': 'hget hexists hstrlen',
  'key field...': 'hmget hdel',
  'key field value': 'hsetnx',
  'key <field value>...': 'hset hmset',
  'key field amount': 'hincrby hincrbyfloat',
  [`key ${SCAN} [NOVALUES]`]: 'hscan',
  'key member': 'sismember',
  'key member...': 'sadd srem smismember',
  [`key ${SCAN}`]: 'sscan',
  'script numkeys [key]... [arg]...': 'eval eval_ro',
  'sha1 numkeys [key]... [arg]...': 'evalsha evalsha_ro',
  script: 'script|load',
  'sha1...': 'script|exists',
  'channel message': 'publish',
  'channel...': 'subscribe',
  '[channel]...': 'unsubscribe',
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
