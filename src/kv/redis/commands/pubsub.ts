/** The commands that publish and subscribe. */
import { REDIS_PREFIX } from '../../api/redis/redis-keys.ts';
import { checkChannel } from '../keyspace/channels.ts';
import { grantedPrefixes } from '../keyspace/grants.ts';
import { Glob } from '../protocol/glob.ts';
import { type Bytes, CommandError, type Reply } from '../protocol/reply.ts';
import {
  type Args,
  type CensusQuery,
  type Command,
  defineCommands,
  runInTurn,
  type ServeContext,
  type Session,
  type TopicKind,
} from './definition.ts';

/** Matching this long takes about half a second. */
const MAX_MATCH_STEPS = 100_000_000;
/** Each name has a reply of its own. This is more than a connection can subscribe to. */
const MAX_NAMES = 50_000;

function namesOf(args: Args): Args {
  if (args.length - 1 > MAX_NAMES)
    throw new CommandError(`ERR too many subscriptions: the limit for one command is ${MAX_NAMES}`);
  return args.slice(1);
}

const subscribing = (prefix: string, kind: TopicKind): Omit<Command, 'family'>[] => [
  {
    name: `${prefix}subscribe`,
    arity: -2,
    serve: (session, args, context) => session.subscriber.subscribe(kind, namesOf(args), context),
  },
  {
    name: `${prefix}unsubscribe`,
    arity: -1,
    isUnconditional: true,
    serve: (session, args) => session.subscriber.unsubscribe(kind, namesOf(args)),
  },
];

/** Counts the subscribers on all nodes, as far as the token may read what they have subscribed to. */
function census({ node, caller }: Session, kind: TopicKind, names: CensusQuery['names'], context: ServeContext) {
  return node.hub.census({ kind, names, readable: grantedPrefixes(caller.principal, 'read', REDIS_PREFIX) }, context);
}

async function channels(
  session: Session,
  [, name, pattern = '*', ...rest]: Args,
  context: ServeContext,
): Promise<Reply> {
  if (rest.length > 0)
    throw new CommandError(`ERR unknown subcommand or wrong number of arguments for '${name}'. Try PUBSUB HELP.`);
  const glob = new Glob(pattern);
  const found: Bytes[] = [];
  const names = [...(await census(session, 'channel', glob.prefix, context)).keys()];
  if (names.reduce((steps, { length }) => steps + length * glob.complexity, 0) > MAX_MATCH_STEPS)
    throw new CommandError(`ERR pattern too costly for these channels: the limit is ${MAX_MATCH_STEPS} steps`);
  for (const channel of names)
    if (!context.isCancelled?.() && (await runInTurn(context, () => glob.matches(channel)))) found.push(channel);
  return found;
}

export const PUBSUB_COMMANDS = defineCommands('pubsub', [
  {
    name: 'publish',
    arity: 3,
    /** The message is sent after the commit. Outside scripts, the number of its receivers then replaces the reply. */
    run(db, [, channel, payload]) {
      checkChannel(channel!);
      if (payload!.length > db.valueBytes)
        throw new CommandError(`ERR message too large: the limit is ${db.valueBytes} bytes`);
      return db.publish(channel!, payload!);
    },
  },
  ...subscribing('', 'channel'),
  ...subscribing('p', 'pattern'),
  { name: 'pubsub|channels', arity: -2, serve: channels },
  {
    name: 'pubsub|numpat',
    arity: 2,
    serve: async (session, _args, context) => (await census(session, 'pattern', '', context)).size,
  },
  {
    name: 'pubsub|numsub',
    arity: -2,
    async serve(session, [, , ...names], context) {
      const counts = await census(session, 'channel', names, context);
      return names.flatMap((name) => [name, counts.get(name) ?? 0]);
    },
  },
]);
