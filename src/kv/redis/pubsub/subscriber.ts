/** The subscriptions of one connection. */
import { type Caller, toRead } from '../../api/auth/access.ts';
import type { Message } from '../../api/index.ts';
import type { Reservation } from '../../api/limits/allowance.ts';
import { REDIS_PREFIX } from '../../api/redis/redis-keys.ts';
import {
  type Args,
  runInTurn,
  type ServeContext,
  type Session,
  type Subscriptions,
  type TopicKind,
} from '../commands/definition.ts';
import { checkChannel, subjectOf } from '../keyspace/channels.ts';
import { grantedPrefixes, prefixRange } from '../keyspace/grants.ts';
import { type Bytes, CommandError, errorReply, type Reply, toBuffer } from '../protocol/reply.ts';
import { type Topic, wantsNotifications } from './audience.ts';
import type { ClientAccount } from './feed.ts';
import type { FeedUse, Hub, Member } from './hub.ts';

const MAX_SUBSCRIPTION_BYTES = 16 * 1_048_576;
const COMMAND_PREFIX = { channel: '', pattern: 'p' } as const;

/** What a subscriber needs of its connection. */
export interface Outlet {
  /** Sends a message. Returns false if the connection is closing, perhaps because it has too many unread ones. */
  push(message: { readonly push: readonly Bytes[] }): boolean;
  openAccount(): ClientAccount;
  /** Closes the connection after the replies so far. */
  end(): void;
}

/** What a connection has only while it has subscriptions. */
interface Membership {
  readonly account: ClientAccount;
  readonly memory: Reservation;
  /** The caller, with its grants as of the latest SUBSCRIBE or PSUBSCRIBE. */
  caller: Caller;
  stopChecking: () => void;
  feed: FeedUse | null;
}

/** The prefixes must be sorted. */
function commonPrefix(prefixes: readonly Bytes[]): Bytes {
  const [first, last] = [prefixes[0]!, prefixes.at(-1)!];
  let length = 0;
  while (length < first.length && first[length] === last[length]) length++;
  return first.slice(0, length);
}

export class Subscriber implements Subscriptions, Member {
  readonly #hub: Hub;
  readonly #session: Pick<Session, 'caller' | 'database' | 'check'>;
  readonly #outlet: Outlet;
  readonly #topics = { channel: new Map<Bytes, Topic>(), pattern: new Map<Bytes, Topic>() };
  /** New subscriptions whose reply has not been sent. They get no messages yet, which would overtake the reply. */
  readonly #unconfirmed = new Set<Topic>();
  #membership: Membership | null = null;
  #bytes = 0;
  #notifiedTopics = 0;

  constructor(hub: Hub, session: Pick<Session, 'caller' | 'database' | 'check'>, outlet: Outlet) {
    this.#hub = hub;
    this.#session = session;
    this.#outlet = outlet;
  }

  get database(): number {
    return this.#session.database;
  }

  get count(): number {
    return this.#topics.channel.size + this.#topics.pattern.size;
  }

  async subscribe(kind: TopicKind, names: Args, context: ServeContext): Promise<Reply> {
    const { caller } = this.#session;
    const readable = grantedPrefixes(caller.principal, 'read', REDIS_PREFIX);
    if (kind === 'channel') for (const name of names) this.#checkAccess(name, readable);
    this.#session.check((readable.length > 0 ? readable : [REDIS_PREFIX]).map((prefix) => toRead(prefixRange(prefix))));
    const membership = this.#join(caller, readable);
    try {
      if (names.some((name) => wantsNotifications(kind, name)))
        await this.#follow(membership, commonPrefix(readable), context.timeoutMs);
      return await runInTurn(context, () => {
        if (this.#membership !== membership || context.isCancelled?.())
          throw new CommandError('ERR the connection was closed');
        return this.#addAll(kind, names, membership);
      });
    } finally {
      this.#releaseUnused();
    }
  }

  /** Call once the replies to `subscribe` have been sent. */
  confirm(): void {
    if (this.#unconfirmed.size > 0) this.#unconfirmed.clear();
  }

  unsubscribe(kind: TopicKind, names: Args): Reply {
    const topics = this.#topics[kind];
    const all = topics.size > 0 ? [...topics.keys()] : [null];
    const sequence = (names.length > 0 ? names : all).map((name): Reply => {
      const topic = name === null ? undefined : topics.get(name);
      if (topic !== undefined) this.#remove(topic);
      return { push: [`${COMMAND_PREFIX[kind]}unsubscribe`, name, this.count] };
    });
    this.#releaseUnused();
    return { sequence };
  }

  /** Ends all subscriptions without a reply. */
  clear(): void {
    for (const topics of Object.values(this.#topics)) for (const topic of topics.values()) this.#remove(topic);
    this.#releaseUnused();
  }

  disconnect(): void {
    this.clear();
    this.#outlet.end();
  }

  mayReceive({ reach }: Message, subject: Buffer): boolean {
    if (reach?.includes(this.#session.database) === false) return false;
    const { caller } = this.#membership!;
    const requirement = toRead(subject);
    if (!caller.principal!.allows(requirement)) return false;
    // `keepChecking` notices lost access only periodically. Check each message too, so that none leaks meanwhile.
    if (caller.check([requirement]) === null) return true;
    this.disconnect();
    return false;
  }

  receive(topic: Topic, { channel, payload }: Message): boolean {
    if (this.#unconfirmed.has(topic)) return false;
    const push = topic.kind === 'channel' ? ['message', channel, payload] : ['pmessage', topic.name, channel, payload];
    return this.#outlet.push({ push });
  }

  /** A `__keyevent@` channel needs access to only some keys of its database, because `mayReceive` filters by key. */
  #checkAccess(channel: Bytes, readable: readonly Bytes[]): void {
    checkChannel(channel);
    const subject = subjectOf({ database: this.#session.database, channel, payload: '' });
    if (channel.startsWith('__keyevent@') && readable.some((prefix) => prefix.startsWith(subject))) return;
    this.#session.check([toRead(toBuffer(subject))]);
  }

  #join(caller: Caller, readable: readonly Bytes[]): Membership {
    this.#membership?.stopChecking();
    const requirements = readable.map((prefix) => toRead(prefixRange(prefix)));
    const access = { caller, stopChecking: caller.keepChecking(requirements, () => this.disconnect()) };
    if (this.#membership !== null) return Object.assign(this.#membership, access);
    const account = this.#outlet.openAccount();
    this.#membership = { ...access, account, memory: account.allowance.reservation('redis subscriptions'), feed: null };
    return this.#membership;
  }

  /** A connection has one watch for all its subscriptions, so that overlapping ones cannot repeat an event. */
  async #follow(membership: Membership, prefix: Bytes, timeoutMs: number): Promise<void> {
    if (membership.feed?.prefix === prefix) return;
    const { client } = membership.account.allowance;
    const feed = this.#hub.useFeed(client, prefix, this, timeoutMs, () => this.#outlet.openAccount());
    const error = await feed.started;
    if (error !== null || this.#membership !== membership) {
      feed.release();
      if (error !== null) throw new CommandError(errorReply(error));
      return;
    }
    membership.feed?.release();
    membership.feed = feed;
    feed.activate();
  }

  /** Adds all subscriptions or none. */
  #addAll(kind: TopicKind, names: Args, { account, memory }: Membership): Reply {
    const topics = this.#topics[kind];
    const added: Topic[] = [];
    try {
      const sequence = names.map((name): Reply => {
        if (!topics.has(name)) added.push(this.#add(account.allowance.client, kind, name));
        if (this.#bytes > MAX_SUBSCRIPTION_BYTES) {
          const limit = `the limit for their memory is ${MAX_SUBSCRIPTION_BYTES} bytes per connection`;
          throw new CommandError(`ERR too many subscriptions: ${limit}`);
        }
        return { push: [`${COMMAND_PREFIX[kind]}subscribe`, name, this.count] };
      });
      if (!memory.trySet(this.#bytes)) throw new CommandError(errorReply(memory.rejection));
      return { sequence };
    } catch (error) {
      for (const topic of added) this.#remove(topic);
      throw error;
    }
  }

  #add(client: string, kind: TopicKind, name: Bytes): Topic {
    const topic = this.#hub.add(client, kind, name, this);
    this.#topics[kind].set(topic.name, topic);
    this.#unconfirmed.add(topic);
    this.#bytes += topic.bytes;
    this.#notifiedTopics += Number(topic.wantsNotifications);
    return topic;
  }

  #remove(topic: Topic): void {
    this.#hub.delete(this.#membership!.account.allowance.client, topic, this);
    this.#topics[topic.kind].delete(topic.name);
    this.#unconfirmed.delete(topic);
    this.#bytes -= topic.bytes;
    this.#notifiedTopics -= Number(topic.wantsNotifications);
  }

  #releaseUnused(): void {
    const membership = this.#membership;
    if (membership === null) return;
    membership.memory.set(this.#bytes);
    if (this.#notifiedTopics > 0) return;
    membership.feed?.release();
    membership.feed = null;
    if (this.count > 0) return;
    membership.stopChecking();
    membership.account.release();
    this.#membership = null;
  }
}
