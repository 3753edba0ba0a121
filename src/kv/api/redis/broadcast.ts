/** What nodes pass to each other in memory, without a log. See docs/design/redis.md. */
import type * as z from 'zod';
import type { Result } from '../result.ts';

/** Positions of iterations, for protocols whose cursors are too short to contain one. */
export interface CursorStore {
  /**
   * Stores a position on all nodes, until newer ones evict it. A name must always stand for the same position.
   * @param client the owner. If the table is full, the client with the most positions loses its oldest one.
   */
  save(name: string, position: string, client: string): void;
  /** Resolves to null if no reachable node has it. */
  find(name: string): Promise<string | null>;
}

/** A published message. Its strings are binary, with one byte per character. */
export interface Message {
  /** The publisher's database, which decides who may receive the message. */
  readonly database: number;
  readonly channel: string;
  readonly payload: string;
  /** Only subscribers in these databases may receive it. Default: all. */
  readonly reach?: number[] | undefined;
  /** If true, the message is not delivered, and only its receivers are counted. */
  readonly isProbe?: boolean | undefined;
}

/** Passes messages to every node, at most once. */
export interface MessageBus {
  /**
   * Resolves to the number of receivers of each message, on the nodes that respond. A client's messages arrive in order.
   * @param client clients take turns
   */
  publish(messages: readonly Message[], client: string): Promise<Result<readonly number[]>>;
  /** Sets the function that delivers a message on this node, and returns the number of its receivers. */
  setReceiver(receive: (message: Message) => number): void;
}

/** Lets the Redis listeners of all nodes query each other, so that together they appear as one server. */
export interface PeerQueries {
  /** Returns the other nodes that respond. */
  nodes(): string[];
  /**
   * Serves a kind of query on this node, and returns a function that sends it, by default to all of `nodes()`. That
   * resolves to the responses that arrive in time, by node. A node without a listener responds with null.
   */
  define<Request, Response>(
    query: { kind: string; request: z.ZodType<Request>; response: z.ZodType<Response>; timeoutMs: number },
    serve: NoInfer<(request: Request) => Response | Promise<Response>>,
  ): (request: Request, to?: readonly string[]) => Promise<ReadonlyMap<string, Response | null>>;
}
