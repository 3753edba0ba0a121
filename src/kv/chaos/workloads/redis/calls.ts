/** The calls that the Redis workload logs. */
import type { Resp } from '../../support/resp-client.ts';
import type { Call } from '../calls.ts';
import { type Command, ELEMENT_BYTES, SHARED_DATABASES, type Step } from './pipelines.ts';

/** The `error` of a step whose connection closed before its last reply. */
export const CLOSED = 'the connection was closed';
/** The `error` of an EXEC that has replied nil. */
export const WATCH_CONFLICT = 'a watched key has changed';
/** Begins the `error` of a step with replies that docs/redis.md does not allow. */
export const UNEXPECTED = 'unexpected reply: ';

export interface StepInput {
  readonly kind: 'step';
  readonly step: Step;
  /** Numbers the pipelines of a client. A resend keeps the number, as does a block that is sent after its WATCH. */
  readonly pipeline: number;
  /** The position among the steps that were sent together. */
  readonly index: number;
  /** True if any of those steps writes. */
  readonly hasWrites: boolean;
  /** When they had been sent, or when the node last resumed from a pause if that is later. */
  readonly sinceMs: number;
}

/** The client has decided to resend the steps that it sent last. */
export interface Resend {
  readonly kind: 'event';
}

/** A list that is the same as the longest earlier read of its key, up to where `tail` begins. */
export interface ListTail {
  readonly length: number;
  readonly tail: string;
}

export type Reply = Resp | ListTail | readonly Reply[];

/** A step that was sent. Its result has one reply per command. */
export interface StepCall extends Call<readonly Reply[], StepInput> {
  readonly client: string;
  readonly node: string;
  readonly input: StepInput;
}

export const nameOf = (database: number, key: string): string => `${database}/${key}`;
export const isShared = ({ database }: Command): boolean => database < SHARED_DATABASES.length;

/**
 * Shortens the lists in replies without losing information, because whole lists would take gigabytes in a long run. It
 * must get the replies of all clients in the order of logging, in which the checker restores them.
 */
export class ListShortener {
  readonly #longest = new Map<string, string>();

  shorten(command: Command, reply: Resp): Reply {
    const [verb, ...keys] = command.args;
    const shorten = (list: Resp, i: number) => this.#shortenList(nameOf(command.database, keys[i]!), list);
    if (!isShared(command)) return reply;
    if (verb === 'GET') return shorten(reply, 0);
    return verb === 'MGET' && Array.isArray(reply) ? reply.map(shorten) : reply;
  }

  #shortenList(key: string, list: Resp): Reply {
    if (typeof list !== 'string') return list;
    const longest = this.#longest.get(key) ?? '';
    if (list.startsWith(longest)) this.#longest.set(key, list);
    else if (!longest.startsWith(list)) return list;
    // The last element is always included, for the reader of a report.
    return { length: list.length, tail: list.slice(-Math.max(ELEMENT_BYTES, list.length - longest.length)) };
  }
}

/** @param longest the longest earlier read of the key */
export const restoreList = (list: string | ListTail, longest: string): string =>
  typeof list === 'string' ? list : longest.slice(0, list.length - list.tail.length) + list.tail;
