/** The commands that publish and subscribe. */
import { checkChannel } from '../keyspace/channels.js';
import { CommandError } from '../protocol/reply.js';
import { type Command, defineCommands, type TopicKind } from './definition.js';

const subscribing = (prefix: string, kind: TopicKind): Omit<Command, 'family'>[] => [
  {
    name: `${prefix}subscribe`,
    arity: -2,
    serve: (session, args, context) => session.subscriber.subscribe(kind, args.slice(1), context),
  },
  {
    name: `${prefix}unsubscribe`,
    arity: -1,
    isUnconditional: true,
    serve: (session, args) => session.subscriber.unsubscribe(kind, args.slice(1)),
  },
];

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
]);
