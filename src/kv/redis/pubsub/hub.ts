/** The subscriptions of a node's connections, and the watches that they share. See docs/design/redis.md. */
import * as z from 'zod';
import type { KvService, Message } from '../../api/index.ts';
import { type CensusQuery, runInTurn, type ServeContext, type TopicKind } from '../commands/definition.ts';
import { subjectOf } from '../keyspace/channels.ts';
import { type Bytes, CommandError, ELEMENT_BYTES, toBuffer } from '../protocol/reply.ts';
import { Audience, type Listener, type Topic } from './audience.ts';
import { type ClientAccount, Feed } from './feed.ts';

/** Limits the names in a census, both those asked for and those that one node returns. */
const MAX_CENSUS_BYTES = 2 * 1_048_576;
const texts = z.array(z.string());
const CENSUS = {
  kind: 'census',
  request: z.object({ kind: z.enum(['channel', 'pattern']), names: z.string().or(texts), readable: texts }),
  response: z.array(z.tuple([z.string(), z.number()])).or(z.literal('too_large')),
  timeoutMs: 1_000,
};

const fitsCensus = (names: readonly Bytes[]): boolean =>
  names.reduce((sum, { length }) => sum + length + ELEMENT_BYTES, 0) <= MAX_CENSUS_BYTES;

export interface Member extends Listener {
  /** Ends its subscriptions and its connection. */
  disconnect(): void;
}

/** A member's use of a watch. */
export interface FeedUse {
  readonly prefix: Bytes;
  readonly started: Feed['started'];
  /** Lets the member get the watch's notifications. */
  activate(): void;
  release(): void;
}

interface SharedFeed {
  readonly feed: Feed;
  readonly members: Set<Member>;
  /** The number of `FeedUse`s, including those that are not in `members` yet because the watch is starting. */
  users: number;
}

export class Hub {
  readonly counts = { subscriptions: 0, messages: 0, notifications: 0, slowSubscribers: 0 };
  readonly #kv: KvService;
  readonly #queryPeers;
  /** By client. */
  readonly #audiences = new Map<string, Audience>();
  /** By client and prefix. */
  readonly #feeds = new Map<string, SharedFeed>();

  /** @param inTurn runs the work that other nodes ask for, within its share of the event loop */
  constructor(kv: KvService, monotonicMs: () => number, inTurn: ServeContext['inTurn']) {
    this.#kv = kv;
    kv.messages.setReceiver((message) => this.#deliver(message));
    this.#queryPeers = kv.peers.define(CENSUS, (query) => {
      // After the timeout, the other node no longer waits for the response.
      const deadlineMs = monotonicMs() + CENSUS.timeoutMs;
      return runInTurn({ inTurn }, () => (monotonicMs() > deadlineMs ? [] : this.#count(query)));
    });
  }

  /** Resolves to the number of subscribers of each topic, on the nodes that respond. Rejects with `CommandError`. */
  async census(query: CensusQuery, context: ServeContext): Promise<ReadonlyMap<Bytes, number>> {
    const fits = fitsCensus([query.names].flat());
    const responses = fits ? (await this.#queryPeers(query)).values() : ['too_large' as const];
    const counts = new Map<Bytes, number>();
    for (const response of [...responses, await runInTurn(context, () => this.#count(query))]) {
      if (response === 'too_large')
        throw new CommandError(
          `ERR too many channels: the limit for their names is ${MAX_CENSUS_BYTES} bytes per node`,
        );
      for (const [name, count] of response ?? []) counts.set(name, (counts.get(name) ?? 0) + count);
    }
    return counts;
  }

  /** A subscription counts as the key with its name in the subscriber's database. */
  #count(query: CensusQuery): z.infer<typeof CENSUS.response> {
    const counts: [Bytes, number][] = [];
    for (const { name, listeners } of new Set([...this.#audiences.values()].flatMap((each) => each.select(query)))) {
      const subjects = Array.from(listeners, ({ database }) => subjectOf({ database, channel: name, payload: '' }));
      const { length } = subjects.filter((subject) => query.readable.some((prefix) => subject.startsWith(prefix)));
      if (length > 0) counts.push([name, length]);
    }
    return fitsCensus(counts.map(([name]) => name)) ? counts : 'too_large';
  }

  /** The member must not have the subscription yet. See `Audience.add` for errors. */
  add(client: string, kind: TopicKind, name: Bytes, member: Member): Topic {
    const audience = this.#audiences.get(client) ?? new Audience();
    const topic = audience.add(kind, name, member);
    this.#audiences.set(client, audience);
    this.counts.subscriptions++;
    return topic;
  }

  delete(client: string, topic: Topic, member: Member): void {
    const audience = this.#audiences.get(client)!;
    audience.delete(topic, member);
    if (audience.isEmpty) this.#audiences.delete(client);
    this.counts.subscriptions--;
  }

  /** Starts a watch of the prefix, unless the client has one. */
  useFeed(client: string, prefix: Bytes, member: Member, timeoutMs: number, openAccount: () => ClientAccount): FeedUse {
    const key = `${client} ${prefix}`;
    const shared = this.#feeds.get(key) ?? this.#startFeed(client, prefix, timeoutMs, openAccount());
    this.#feeds.set(key, shared);
    shared.users++;
    return {
      prefix,
      started: shared.feed.started,
      activate: () => void shared.members.add(member),
      release: () => {
        shared.members.delete(member);
        if (--shared.users > 0) return;
        shared.feed.close();
        if (this.#feeds.get(key) === shared) this.#feeds.delete(key);
      },
    };
  }

  #startFeed(client: string, prefix: Bytes, timeoutMs: number, account: ClientAccount): SharedFeed {
    const members = new Set<Member>();
    const notify = (message: Message, subject: Buffer): void => {
      this.counts.notifications += this.#audiences.get(client)?.deliver(message, subject, members) ?? 0;
    };
    // The protocol cannot report missed events, so disconnect the subscribers. Libraries then subscribe again.
    const onLost = (): void => {
      this.#feeds.delete(`${client} ${prefix}`);
      for (const member of members) member.disconnect();
    };
    return { feed: new Feed({ kv: this.#kv, prefix, timeoutMs, account, notify, onLost }), members, users: 0 };
  }

  #deliver(message: Message): number {
    if (this.#audiences.size === 0) return 0;
    const subject = toBuffer(subjectOf(message));
    let receivers = 0;
    for (const audience of this.#audiences.values()) receivers += audience.deliver(message, subject);
    if (!message.isProbe) this.counts.messages += receivers;
    return receivers;
  }
}
