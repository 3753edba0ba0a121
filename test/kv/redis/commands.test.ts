/** Pins the replies of the commands that run in steps, and of COMMAND. test/e2e/redis compares them with a real Valkey. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import type { ServeContext, Session } from '../../../src/kv/redis/commands/definition.ts';
import { SYNTAX } from '../../../src/kv/redis/commands/syntax.ts';
import { COMMANDS, findCommand } from '../../../src/kv/redis/commands/table.ts';
import { UNSUPPORTED } from '../../../src/kv/redis/commands/unsupported.ts';
import { Workspace } from '../../../src/kv/redis/keyspace/workspace.ts';
import { encodeReply, type Reply, replyOf } from '../../../src/kv/redis/protocol/reply.ts';

const WRONG_TYPE = '-WRONGTYPE Operation against a key holding the wrong kind of value';
const NOT_INTEGER = '-ERR value is not an integer or out of range';

const LONG = 'x'.repeat(1_015);
const TOO_LARGE = 'exceeds maximum allowed size (1024 bytes); see limits.value_bytes';

/** Each line is a command and its reply in RESP3, without the line breaks and the lengths of strings. */
const DIALOGUES: Readonly<Record<string, string>> = {
  strings: `
    get k => _
    set k a xx => _
    set k a nx get => _
    set k b nx get => a
    set k b nx xx => -ERR syntax error
    set k b ifeq a => -ERR syntax error: IFEQ is not supported; use WATCH or a script
    setnx k b => :0
    getset k hello => a
    append k ! => :6
    setrange k 1 EY => :6
    setrange k 2000 x => -ERR string exceeds maximum allowed size (1024 bytes); see limits.value_bytes
    setrange k 536870912 x => -ERR string exceeds maximum allowed size (proto-max-bulk-len)
    getrange k 1 -2 => EYlo
    strlen k => :6
    getdel k => hEYlo!
    mset a 1 b => -ERR wrong number of arguments for 'mset' command
    mset a 1 b 2 => +OK
    msetnx b 3 c 3 => :0
    mget a b c => *3 1 2 _`,
  numbers: `
    incr n => :1
    incrby n 9223372036854775806 => :9223372036854775807
    incr n => -ERR increment or decrement would overflow
    decr m => :-1
    decrby m -9223372036854775808 => -ERR decrement would overflow
    decrby m 01 => ${NOT_INTEGER}
    incrbyfloat f 0.1 => 0.1
    incrbyfloat f 0.2 => 0.3
    incrbyfloat f 0e999999 => 0.3
    incrbyfloat g -0x1.8p1 => -3
    incrbyfloat g 0x => -ERR value is not a valid float
    incrbyfloat g inf => -ERR increment would produce NaN or Infinity
    incr f => ${NOT_INTEGER}`,
  expiry: `
    time => *2 1000 250000
    ttl k => :-2
    getex k ex 0 => -ERR invalid expire time in 'getex' command
    setex k 10 v => +OK
    set k w keepttl => +OK
    pttl k => :10000
    psetex k 1499 v => +OK
    ttl k => :1
    pexpire k 1500 gt => :1
    ttl k => :2
    expire k 5 lt => :0
    expire k 5 nx gt => -ERR NX and XX, GT or LT options at the same time are not compatible
    expire k 9223372036854776 => -ERR invalid expire time in 'expire' command
    expireat k 2000 => :1
    pexpiretime k => :2000000
    pexpireat k 9223372036854775807 => :1
    expiretime k => :253402300800
    persist k => :1
    ttl k => :-1
    getex k pxat 1000250 => v
    exists k => :0`,
  keys: `
    set a 1 ex 5 => +OK
    rename a b => +OK
    rename a b => -ERR no such key
    ttl b => :5
    renamenx b b => :0
    exists a b b => :2
    touch a b => :1
    memory usage b samples 0 => :2
    select 1 => +OK
    type b => +none
    select 16 => -ERR DB index is out of range
    select 0 => +OK
    del a b b => :1
    unlink b => :0`,
  hashes: `
    hset h a 1 b 2 a 3 => :2
    hmset h c x => +OK
    hsetnx h c y => :0
    hget h a => 3
    hmget h c d => *2 x _
    hincrby h a -4 => :-1
    hincrby h c 1 => -ERR hash value is not an integer
    hincrbyfloat h b 1e-1 => 2.1
    hincrbyfloat h c 1 => -ERR hash value is not a float
    hgetall h => %3 a -1 b 2.1 c x
    hkeys h => *3 a b c
    hvals h => *3 -1 2.1 x
    hrandfield h 5 withvalues => *3 *2 a -1 *2 b 2.1 *2 c x
    hlen h => :3
    hstrlen h b => :3
    hexists h d => :0
    hscan h -0 match [^a] novalues => *2 0 *2 b c
    hscan h -1 => -ERR invalid cursor
    hscan h 0 noscores => -ERR NOSCORES option can only be used in ZSCAN
    get h => ${WRONG_TYPE}
    hdel h a b c d => :3
    type h => +none`,
  sets: `
    sadd s a b a  => :3
    srem s b c => :1
    sscan s 0 match ** => *2 0 *1 a
    srem s  => :1
    smembers s => ~1 a
    sismember s a => :1
    smismember s a b => *2 :1 :0
    scard s => :1
    type s => +set
    hget s a => ${WRONG_TYPE}`,
  'several sets': `
    sadd a 1 2 3 => :3
    sadd b 3 4 => :2
    sunion a b none => ~4 3 4 1 2
    sinter a b => ~1 3
    sdiff a b => ~2 1 2
    sintercard 1 a limit 2 => :2
    sunionstore c a b => :4
    sdiffstore c a a => :0
    exists c => :0
    sinterstore c a b => :1
    srandmember c -2 => *2 3 3
    spop c => 3
    sadd full ${LONG} => :1
    smove a full 1 => -ERR set ${TOO_LARGE}
    smove a b 1 => :1
    zadd z 5 2 7 9 => :2
    zunion 2 a z weights 2 1 withscores => *3 *2 3 ,2 *2 2 ,7 *2 9 ,7
    zinter 2 a z aggregate min withscores => *1 *2 2 ,1
    zdiff 2 z a => *1 9
    zintercard 2 z a => :1
    zunionstore d 2 a z => :3
    zinterstore d 2 d z => :2
    zdiffstore d 2 d z => :0`,
  lists: `
    lpushx l a => :0
    lpush l b a => :2
    rpush l c a d => :5
    rpushx l a => :6
    lpos l a rank -2 count 0 => *2 :3 :0
    lrem l -2 a => :2
    linsert l after b x => :5
    lset l -1 e => +OK
    lrange l 0 -1 => *5 a b x c e
    ltrim l 1 -1 => +OK
    lindex l -2 => c
    rpush full ${LONG} => :1
    lmove l full left left => -ERR list ${TOO_LARGE}
    rpoplpush l l => e
    lpop l => e
    rpop l 2 => *2 c x
    expire l 9 => :1
    lmove l l left right => b
    ttl l => :9
    lmpop 2 none l left count 5 => *2 l *1 b
    llen l => :0`,
  'sorted sets': `
    zadd z 1 a 2 b 2 c inf d => :4
    zadd z gt ch 0 a 3 c => :1
    zadd z 9 a 1 ${LONG} => -ERR zset ${TOO_LARGE}
    zincrby z -inf d => -ERR resulting score is not a number (NaN)
    zscore z a => ,1
    zmscore z d e => *2 ,inf _
    zrank z b withscore => *2 :1 ,2
    zrevrank z b => :2
    zcount z (1 3 => :2
    zrange z inf 0 byscore rev limit 1 2 => *2 c b
    zrevrange z 0 0 withscores => *1 *2 d ,inf
    zrangebyscore z -inf (2 => *1 a
    zrevrangebyscore z 2 1 => *2 b a
    zlexcount z (a + => :3
    zrangebylex z - [b => *2 a b
    zrevrangebylex z + (c => *1 d
    zscan z 0 match a => *2 0 *2 a 1
    zrangestore y z 0 -1 => :4
    zremrangebyrank y 0 0 => :1
    zremrangebyscore y 2 2 => :1
    zremrangebylex y [d + => :1
    zrandmember y => c
    zrem y c c => :1
    zpopmin z => *2 a ,1
    zpopmax z 1 => *1 *2 d ,inf
    zmpop 2 y z min => *2 z *1 *2 b ,2
    zcard z => :1`,
  others: `
    PiNg => +PONG
    echo a => a
    no\0pe a\0b => -ERR unknown command 'no', with args beginning with: 'a'
    blpop l 0 => -ERR unknown command 'blpop': not supported; Quorate has no blocking commands, which job queues need
    client nope => -ERR unknown subcommand 'nope'. Try CLIENT HELP.
    client help => *5 +CLIENT ID +CLIENT GETNAME +CLIENT SETNAME name +CLIENT SETINFO <LIB-NAME name|LIB-VER version> +CLIENT HELP
    config get DATABASES database? max*y => %3 DATABASES 16 maxmemory 0 maxmemory-policy noeviction
    command getkeys mset a 1 b 2 => *2 a b
    command getkeys get a b => -ERR Invalid number of arguments specified for command
    command getkeys nope => -ERR Invalid command specified
    command list filterby pattern hst* => *1 hstrlen
    command info get nope => *2 *10 get :2 ~1 +readonly :1 :1 :1 ~0 ~0 ~0 *0 _
    command docs del nope => %1 del %3 summary See https://valkey.io/commands/del group generic arguments *1 %3 name key type key flags ~1 +multiple`,
};

const linesOf = (dialogue: string): string[] => dialogue.trim().split(/\n */);
const argsOf = (line: string): string[] => line.split(' => ')[0]!.split(' ');

it.each(Object.entries(DIALOGUES))('replies to the commands on %s', (_, dialogue) => {
  const db = new Workspace({ keys: new Map(), nowMs: 1_000_250, valueBytes: 1_024 });
  const session = { node: { valueBytes: db.valueBytes } } as Session;
  const replyTo = (args: string[]): Reply => {
    try {
      const command = findCommand(args);
      return command.run ? command.run(db, args) : (command.serve!(session, args, {} as ServeContext) as Reply);
    } catch (error) {
      return replyOf(error);
    }
  };
  const lines = linesOf(dialogue);
  const show = (reply: Reply): string =>
    encodeReply(reply, 3).replace(/(\$\d+)?\r\n/g, (_all, length) => (length ? '' : ' '));
  expect(lines.map(argsOf).map((args) => `${args.join(' ')} => ${show(replyTo(args)).trim()}`)).toEqual(lines);
  expect(db.costBytes % 1).toBe(0);
});

it('pins every command on keys', () => {
  const pinned = new Set(
    Object.values(DIALOGUES)
      .flatMap(linesOf)
      .map((line) => argsOf(line)[0]),
  );
  expect(COMMANDS.filter(({ name, run, access }) => run && access && !pinned.has(name.split('|')[0]))).toEqual([]);
});

it('has a syntax for each command that agrees with its arity', () => {
  for (const { name, arity } of COMMANDS) {
    const required = `${name.replace('|', ' ')} ${SYNTAX.get(name) ?? ''}`.replace(/\[.*?\]\.*|\|[^>]*/g, '');
    expect(required.trim().split(/ +/), name).toHaveLength(Math.abs(arity));
  }
});

it('lists no command as both supported and unsupported', () => {
  expect(COMMANDS.filter(({ name }) => UNSUPPORTED.has(name))).toEqual([]);
});

it('documents exactly the commands of the table', () => {
  const document = readFileSync(new URL('../../../docs/redis.md', import.meta.url), 'utf8');
  const table = /^## Commands\n.*?\n\n(\|.*?)\n\n/ms.exec(document)![1]!;
  const documented = [...table.matchAll(/`(.*?)`/g)].map(([, name]) => name!.toLowerCase().replace(' ', '|'));
  expect(documented.sort()).toEqual(COMMANDS.map(({ name }) => name).sort());
});
