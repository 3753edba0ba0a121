/** Relates channels to keys, so that a token's grants apply to them. See docs/design/redis.md. */
import { type Principal, toWrite } from '../../api/auth/access.ts';
import type { Message } from '../../api/index.ts';
import { MAX_KEY_BYTES } from '../../api/limits/cluster-limits.ts';
import { databasePrefix, REDIS_DATABASES, REDIS_PREFIX } from '../../api/redis/redis-keys.ts';
import { type Bytes, CommandError, toBuffer } from '../protocol/reply.ts';
import { prefixRange } from './grants.ts';

/** Leaves room for the notifications of the longest key. */
const MAX_CHANNEL_BYTES = MAX_KEY_BYTES + 16;
const NOTIFICATION = /^__key(space|event)@(?:(0|[1-9]\d?)__:)?/;
const DATABASES = Array.from({ length: REDIS_DATABASES }, (_, database) => database);
const ALL_DATABASES = prefixRange(REDIS_PREFIX);

/** @throws CommandError if it is too long */
export function checkChannel(channel: Bytes): void {
  if (channel.length > MAX_CHANNEL_BYTES)
    throw new CommandError(`ERR channel name too long: the limit is ${MAX_CHANNEL_BYTES} bytes`);
}

export const isNotificationChannel = (channel: Bytes): boolean => NOTIFICATION.test(channel);

/**
 * Returns the key whose grants apply to a message: normally the channel's name as a key. On a notification channel it
 * is the key that the message is about, so that only a token that could cause a notification can forge it.
 */
export function subjectOf({ database, channel, payload }: Message): Bytes {
  const match = NOTIFICATION.exec(channel);
  if (match === null) return databasePrefix(database) + channel;
  const named = Number(match[2]);
  // A subscriber might parse a malformed number as any database, so require access to all of them.
  if (!(named < REDIS_DATABASES)) return REDIS_PREFIX;
  const key = match[1] === 'space' ? channel.slice(match[0].length) : payload.slice(0, MAX_KEY_BYTES);
  return databasePrefix(named) + key;
}

/**
 * Limits a message to the databases in which its publisher may write the channel. Channels ignore databases, so a token
 * for one database could otherwise send commands to the applications in another.
 */
export function confine(message: Message, publisher: Principal | null): Message {
  if (publisher?.allows(toWrite(ALL_DATABASES)) || isNotificationChannel(message.channel)) return message;
  const mayWrite = (database: number) => publisher?.allows(toWrite(toBuffer(subjectOf({ ...message, database }))));
  return { ...message, reach: DATABASES.filter(mayWrite) };
}

/** Returns the two notifications of an event, or none if the name is not that of a Redis key. */
export function notificationsOf(event: string, name: Bytes): Message[] {
  const database = Number.parseInt(name.slice(REDIS_PREFIX.length, REDIS_PREFIX.length + 2), 10);
  if (!(database >= 0 && database < REDIS_DATABASES) || !name.startsWith(databasePrefix(database))) return [];
  const key = name.slice(databasePrefix(database).length);
  return [
    { database, channel: `__keyspace@${database}__:${key}`, payload: event },
    { database, channel: `__keyevent@${database}__:${event}`, payload: key },
  ];
}
