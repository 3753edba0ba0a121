/** The commands on a connection's own state, including MULTI and WATCH. */
import { type Bytes, CommandError, OK, type Reply } from '../protocol/reply.ts';
import { arityError, databaseNumber, integer, keyword, syntaxError, untilNul } from './arguments.ts';
import { ALL_KEYS, type Args, type Command, defineCommands, type Session } from './definition.ts';

/** Libraries choose their commands by this version. It is the one that Valkey reports for Redis. */
export const REDIS_VERSION = '7.2.4';
const MAX_NAME_BYTES = 1_024;

function checkPrintable(text: Bytes, subject: string): void {
  if (/[^!-~]/.test(untilNul(text)))
    throw new CommandError(`ERR ${subject} cannot contain spaces, newlines or special characters.`);
  if (text.length > MAX_NAME_BYTES) throw new CommandError(`ERR ${subject} cannot exceed ${MAX_NAME_BYTES} bytes`);
}

function parseHello(args: Args): { protocol?: 2 | 3; token?: Bytes; name?: Bytes } {
  if (args.length === 1) return {};
  const protocol = Number(integer(args[1]!, 'ERR Protocol version is not an integer or out of range'));
  if (protocol !== 2 && protocol !== 3) throw new CommandError('NOPROTO unsupported protocol version');
  const options: { token?: Bytes; name?: Bytes } = {};
  for (let at = 2; at < args.length; at++) {
    const option = keyword(args[at]!);
    if (option === 'auth' && at + 2 < args.length) {
      at += 2;
      options.token = args[at]!;
    } else if (option === 'setname' && at + 1 < args.length) {
      options.name = args[++at]!;
      checkPrintable(options.name, 'Client names');
    } else {
      throw new CommandError(`ERR Syntax error in HELLO option '${untilNul(args[at]!)}'`);
    }
  }
  return { protocol, ...options };
}

async function hello(session: Session, args: Args): Promise<Reply> {
  const { protocol = session.protocol, token, name } = parseHello(args);
  if (token !== undefined) await session.authenticate(token);
  if (!session.isAuthenticated) {
    throw new CommandError(
      'NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> ' +
        '<pass> option can be used to authenticate the client and select the RESP protocol version at the same time',
    );
  }
  if (name !== undefined) session.name = name || null;
  session.protocol = protocol;
  const fields = { server: 'redis', version: REDIS_VERSION, proto: protocol, id: session.id };
  return { map: Object.entries({ ...fields, mode: 'standalone', role: 'master', modules: [] }).flat() };
}

/** Returns an entry whose only effect is on the session, and whose reply is OK. */
const confirming =
  <A extends unknown[]>(effect: (...args: A) => void) =>
  (...args: A): Reply => {
    effect(...args);
    return OK;
  };

const CLIENT_SUBCOMMANDS: readonly Omit<Command, 'family'>[] = [
  { name: 'client|id', arity: 2, serve: (session) => session.id },
  { name: 'client|getname', arity: 2, serve: (session) => session.name },
  {
    name: 'client|setname',
    arity: 3,
    isUnconditional: true,
    serve: confirming((session, [, , name]) => {
      checkPrintable(name!, 'Client names');
      session.name = name || null;
    }),
  },
  {
    name: 'client|setinfo',
    arity: 4,
    // The value is not stored, because only CLIENT LIST and CLIENT INFO would show it.
    serve: confirming((session, [, , attribute, value]) => {
      if (!['lib-name', 'lib-ver'].includes(keyword(attribute!)))
        throw new CommandError(`ERR Unrecognized option '${untilNul(attribute!)}'`);
      checkPrintable(value!, attribute!);
      if (/^io(redis|valkey)/.test(value!)) session.expectsReadyCheck = true;
    }),
  },
];

export const CONNECTION_COMMANDS = defineCommands('connection', [
  { name: 'hello', arity: -1, allowsAnonymous: true, inBlock: 'rejected', serve: hello },
  {
    name: 'auth',
    arity: -2,
    allowsAnonymous: true,
    inBlock: 'rejected',
    async serve(session, args) {
      if (args.length > 3) throw syntaxError();
      // A token names its holder, so a user name is ignored.
      await session.authenticate(args.at(-1)!);
      return OK;
    },
  },
  {
    name: 'ping',
    arity: -1,
    run(_db, args) {
      if (args.length > 2) throw arityError('ping');
      return args[1] ?? { status: 'PONG' };
    },
  },
  { name: 'echo', arity: 2, run: (_db, [, message]) => message! },
  { name: 'quit', arity: -1, allowsAnonymous: true, inBlock: 'runs', serve: confirming((session) => session.quit()) },
  {
    name: 'reset',
    arity: 1,
    allowsAnonymous: true,
    inBlock: 'runs',
    serve(session) {
      session.reset();
      return { status: 'RESET' };
    },
  },
  {
    name: 'select',
    arity: 2,
    isUnconditional: true,
    control: confirming((session, [, database]) => {
      session.database = databaseNumber(database!);
    }),
    // For blocks and scripts.
    run: confirming((db, [, database]) => {
      db.database = databaseNumber(database!);
    }),
  },
  // These choose between a primary and its replicas, which all serve the same here. valkey-cli sends one for --bigkeys.
  ...['readonly', 'readwrite'].map((name) => ({ name, arity: 1, serve: () => OK })),
  ...CLIENT_SUBCOMMANDS,
]);

export const BLOCK_COMMANDS = defineCommands('transactions', [
  {
    name: 'multi',
    arity: 1,
    isUnconditional: true,
    inBlock: 'rejected',
    control: confirming((session) => session.beginBlock()),
  },
  { name: 'exec', arity: 1, inBlock: 'runs', control: (session) => session.endBlock('exec') },
  {
    name: 'discard',
    arity: 1,
    isUnconditional: true,
    inBlock: 'runs',
    control: (session) => session.endBlock('discard'),
  },
  {
    name: 'watch',
    arity: -2,
    keys: ALL_KEYS,
    access: 'read',
    inBlock: 'rejected',
    async serve(session, args, context) {
      await session.watch(args.slice(1), context);
      return OK;
    },
  },
  { name: 'unwatch', arity: 1, isUnconditional: true, serve: confirming((session) => session.unwatch()) },
]);
