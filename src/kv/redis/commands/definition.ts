/** What an entry of the command table consists of, and what it may use. */
import type { Caller, Requirement } from '../../api/auth/access.ts';
import type { Idempotency, KeyEstimate, KvOutcome, KvRequest, KvService, RequestContext } from '../../api/index.ts';
import type { Snapshot, Workspace } from '../keyspace/workspace.ts';
import type { Bytes, Protocol, Reply } from '../protocol/reply.ts';

/** A command's name and its arguments, as sent. */
export type Args = readonly Bytes[];

/** What COMMAND DOCS reports as `group`. */
export type CommandFamily =
  | 'connection'
  | 'server'
  | 'string'
  | 'generic'
  | 'hash'
  | 'set'
  | 'list'
  | 'sorted-set'
  | 'transactions'
  | 'scripting'
  | 'pubsub';

/**
 * Positions in `Args`. A negative `last` counts from the end. With `countAt`, that argument is the number of the keys that
 * follow it, and a destination precedes it.
 */
export type KeyPositions =
  | { readonly first: number; readonly last: number; readonly step: number }
  | { readonly countAt: number; readonly hasDestination?: boolean };

const ONE_KEY: KeyPositions = { first: 1, last: 1, step: 1 };
export const TWO_KEYS: KeyPositions = { first: 1, last: 2, step: 1 };
export const ALL_KEYS: KeyPositions = { first: 1, last: -1, step: 1 };

/** A command expressed as plain requests to the store, which need no snapshot and never conflict. */
export interface DirectCall {
  /** Called for each distinct key of the command. */
  readonly request: (key: Buffer, idempotency: Idempotency | null) => KvRequest;
  /** Returns undefined if nothing was written, and `run` must determine the reply. */
  reply(outcomes: readonly KvOutcome[]): Reply | undefined;
}

/** By the names of INFO's fields. */
export type Totals = Readonly<Record<string, number>>;

export interface Figures {
  readonly uptimeMs: number;
  /** Resolves to the sums over the nodes that respond. */
  totals(): Promise<Totals>;
  /** Estimates the keys that the token may read, by database. During an outage, resolves to the last estimate, if any. */
  databases(caller: Caller): Promise<ReadonlyMap<number, KeyEstimate>>;
}

/** Selects the channels or patterns whose subscribers are counted. */
export interface CensusQuery {
  readonly kind: TopicKind;
  /** Their names, or their common prefix. */
  readonly names: Bytes[] | Bytes;
  /** The key prefixes that the token may read. */
  readonly readable: Bytes[];
}

/** The node, as commands see it. */
export interface NodeServices {
  readonly kv: KvService;
  readonly valueBytes: number;
  /** The version of Quorate. */
  readonly version: string;
  readonly figures: Figures;
  readonly hub: { census(query: CensusQuery, context: ServeContext): Promise<ReadonlyMap<Bytes, number>> };
}

export interface ServeContext extends RequestContext {
  /** Runs long synchronous work within the client's share of the event loop. */
  readonly inTurn: (work: () => void) => void;
}

/** Like `inTurn`, but settles with the outcome of the work. */
export const runInTurn = <T>({ inTurn }: Pick<ServeContext, 'inTurn'>, work: () => T): Promise<T> =>
  new Promise((resolve, reject) => {
    inTurn(() => {
      try {
        resolve(work());
      } catch (error) {
        reject(error);
      }
    });
  });

export type TopicKind = 'channel' | 'pattern';

/** A connection's subscriptions. Both functions return the replies of their command. */
export interface Subscriptions {
  /** Adds all or none. Rejects with `CommandError`. */
  subscribe(kind: TopicKind, names: Args, context: ServeContext): Promise<Reply>;
  /** Without names, ends all subscriptions of that kind. */
  unsubscribe(kind: TopicKind, names: Args): Reply;
}

/** The state of a connection. */
export interface Session {
  readonly id: number;
  readonly node: NodeServices;
  readonly caller: Caller;
  readonly subscriber: Subscriptions;
  /** The scripts of the connection's token, on all nodes. */
  readonly scripts: { exist(shas: Args): Promise<boolean[]>; flush(): Promise<void> };
  readonly isAuthenticated: boolean;
  protocol: Protocol;
  database: number;
  name: Bytes | null;
  /** True during the handshake of a library that ends it with INFO, only to see whether the server is still loading. */
  expectsReadyCheck: boolean;
  /** @throws CommandError if the token is not valid */
  authenticate(token: Bytes): Promise<void>;
  /** @throws CommandError unless the token meets the requirements now */
  check(requirements: readonly Requirement[]): void;
  /** Begins to queue commands. */
  beginBlock(): void;
  /** Ends the queueing. Returns the reply to EXEC, or undefined if that follows once the block has run. */
  endBlock(action: 'exec' | 'discard'): Reply | undefined;
  watch(keys: Args, context: RequestContext): Promise<void>;
  unwatch(): void;
  /** Returns to the state of a new connection. */
  reset(): void;
  /** Closes the connection after the reply. */
  quit(): void;
}

/**
 * A command. Its functions throw `CommandError` for an error reply. The number of arguments and the access to the keys
 * have been checked before. A command without `run`, `serve` and `control` is a script.
 */
export interface Command {
  /** In lower case. A subcommand is `client|id`. */
  readonly name: string;
  readonly family: CommandFamily;
  /** The number of arguments with the name. Negative for a minimum. */
  readonly arity: number;
  readonly keys?: KeyPositions;
  /** What the token must be granted on the keys. */
  readonly access?: 'read' | 'readwrite';
  /** May be sent before AUTH. */
  readonly allowsAnonymous?: true;
  /**
   * Only changes the connection's state, on which the commands behind it rely. It is therefore exempt from rate limits,
   * and from verifying the token again, which can fail during an outage.
   */
  readonly isUnconditional?: true;
  /** Works on a whole database, so it cannot be part of an atomic step. */
  readonly isDatabaseWide?: true;
  /** What happens to it between MULTI and EXEC. Default: it is queued. */
  readonly inBlock?: 'rejected' | 'runs';
  /** Runs as part of an atomic step, possibly several times and in another thread. Only these exist in scripts. */
  run?(db: Workspace, args: Args): Reply;
  /** A faster equivalent of `run`, for a command that is alone in its step. Returns null if there is none. */
  direct?(args: Args, snapshot: Omit<Snapshot, 'keys'>): DirectCall | null;
  /** Runs after the connection's earlier commands, and before its later ones. In a block, it runs after the commit. */
  serve?(session: Session, args: Args, context: ServeContext): Reply | Promise<Reply>;
  /** Runs on arrival unless it is queued, so it waits for no commit. See `Session.endBlock` for undefined. */
  control?(session: Session, args: Args): Reply | undefined;
}

/** Returns the keys among the arguments, or none if their count is invalid. */
export function keysOf({ keys }: Command, args: Args): Args {
  if (keys === undefined) return [];
  if ('countAt' in keys) {
    const count = Number(args[keys.countAt]);
    const counted = count > 0 ? args.slice(keys.countAt + 1, keys.countAt + 1 + count) : [];
    return keys.hasDestination ? [args[keys.countAt - 1]!, ...counted] : counted;
  }
  const found: Bytes[] = [];
  const last = keys.last < 0 ? args.length + keys.last : keys.last;
  for (let at = keys.first; at <= last; at += keys.step) found.push(args[at]!);
  return found;
}

/** Gives commands their family, and their key if that is the first argument. */
export function defineCommands(family: CommandFamily, commands: readonly Omit<Command, 'family'>[]): Command[] {
  return commands.map((command) => ({ family, ...(command.access && { keys: ONE_KEY }), ...command }));
}

const onKeys =
  (access: 'read' | 'readwrite') =>
  (
    name: string,
    arity: number,
    run: NonNullable<Command['run']>,
    keys: KeyPositions = ONE_KEY,
  ): Omit<Command, 'family'> => {
    return { name, arity, access, run, keys };
  };
/** These define a command that runs on a snapshot. */
export const [reading, writing] = [onKeys('read'), onKeys('readwrite')];
