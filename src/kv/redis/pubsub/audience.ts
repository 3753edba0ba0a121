/** The subscriptions of one client on this node, indexed so that a message visits only those that can match it. */
import type { Message } from '../../api/index.ts';
import type { CensusQuery, TopicKind } from '../commands/definition.ts';
import { isNotificationChannel } from '../keyspace/channels.ts';
import { Glob } from '../protocol/glob.ts';
import { type Bytes, CommandError } from '../protocol/reply.ts';

/** Bounds the steps that a client's patterns take for each byte of a message's channel. */
const MAX_COMPLEXITY = 8_192;
/** The patterns that get keyspace notifications. `*` gets none, because Valkey sends none by default. */
const NOTIFICATION_PATTERN = /^__|__key/;

export const wantsNotifications = (kind: TopicKind, name: Bytes): boolean =>
  kind === 'pattern' ? NOTIFICATION_PATTERN.test(name) : isNotificationChannel(name);

export interface Listener {
  readonly database: number;
  /** Whether it may get the message that is being delivered. */
  mayReceive(message: Message, subject: Buffer): boolean;
  /** Returns false if it has not taken the message. */
  receive(topic: Topic, message: Message): boolean;
}

/** A channel or a pattern. */
export class Topic {
  readonly kind: TopicKind;
  readonly name: Bytes;
  /** Null for a channel. */
  readonly glob: Glob | null;
  readonly wantsNotifications: boolean;
  readonly listeners = new Set<Listener>();

  /** @throws CommandError if a pattern is too long */
  constructor(kind: TopicKind, name: Bytes) {
    this.kind = kind;
    this.name = name;
    this.glob = kind === 'pattern' ? new Glob(name) : null;
    this.wantsNotifications = wantsNotifications(kind, name);
  }

  /** The memory of a subscription to it. */
  get bytes(): number {
    const { name, glob } = this;
    return glob === null ? 512 + name.length : 1_024 + 10 * name.length + 512 * glob.complexity;
  }
}

export class Audience {
  readonly #topics = { channel: new Map<Bytes, Topic>(), pattern: new Map<Bytes, Topic>() };
  /** The patterns, by the length of their literal prefix and then by that prefix. */
  readonly #byPrefix = new Map<number, Map<Bytes, Set<Topic>>>();
  #complexity = 0;

  get isEmpty(): boolean {
    return this.#topics.channel.size + this.#topics.pattern.size === 0;
  }

  /** @throws CommandError if a pattern is too long, or too costly together with the others */
  add(kind: TopicKind, name: Bytes, listener: Listener): Topic {
    const topic = this.#topics[kind].get(name) ?? this.#create(kind, name);
    topic.listeners.add(listener);
    return topic;
  }

  select({ kind, names }: CensusQuery): Topic[] {
    const topics = this.#topics[kind];
    if (typeof names !== 'string') return names.flatMap((name) => topics.get(name) ?? []);
    return [...topics.values()].filter(({ name }) => name.startsWith(names));
  }

  #create(kind: TopicKind, name: Bytes): Topic {
    const topic = new Topic(kind, name);
    const { glob } = topic;
    if (glob !== null) {
      if (this.#complexity + glob.complexity > MAX_COMPLEXITY) {
        const limit = `the limit for one token on a node is ${MAX_COMPLEXITY} characters from their first wildcards on`;
        throw new CommandError(`ERR too many patterns: ${limit}`);
      }
      this.#complexity += glob.complexity;
      this.#byPrefix.getOrInsert(glob.prefix.length, new Map()).getOrInsert(glob.prefix, new Set()).add(topic);
    }
    this.#topics[kind].set(name, topic);
    return topic;
  }

  delete(topic: Topic, listener: Listener): void {
    const { kind, name, glob, listeners } = topic;
    listeners.delete(listener);
    if (listeners.size > 0) return;
    this.#topics[kind].delete(name);
    if (glob === null) return;
    this.#complexity -= glob.complexity;
    const prefixes = this.#byPrefix.get(glob.prefix.length)!;
    const patterns = prefixes.get(glob.prefix)!;
    patterns.delete(topic);
    if (patterns.size === 0) prefixes.delete(glob.prefix);
    if (prefixes.size === 0) this.#byPrefix.delete(glob.prefix.length);
  }

  /**
   * Returns the number of subscriptions that took the message.
   * @param subject the name that the message counts as
   * @param feed for a notification, the listeners of the watch that it comes from
   */
  deliver(message: Message, subject: Buffer, feed?: ReadonlySet<Listener>): number {
    let receivers = 0;
    for (const topic of this.#candidates(message.channel)) {
      if (feed !== undefined && !topic.wantsNotifications) continue;
      let isMatch: boolean | undefined;
      for (const listener of topic.listeners) {
        // Check grants before matching, so that a token's patterns cost nothing on channels that it may not read.
        if (feed?.has(listener) === false || !listener.mayReceive(message, subject)) continue;
        isMatch ??= topic.glob?.matches(message.channel) ?? true;
        if (!isMatch) break;
        if (message.isProbe || listener.receive(topic, message)) receivers++;
      }
    }
    return receivers;
  }

  #candidates(channel: Bytes): Topic[] {
    const exact = this.#topics.channel.get(channel);
    const topics = exact === undefined ? [] : [exact];
    for (const [length, prefixes] of this.#byPrefix)
      if (length <= channel.length) topics.push(...(prefixes.get(channel.slice(0, length)) ?? []));
    return topics;
  }
}
