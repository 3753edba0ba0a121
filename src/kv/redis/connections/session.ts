/**
 * A connection's state and its pipeline of commands, without the socket. Commands take effect in order. Consecutive
 * steps are submitted together, so that a pipeline needs few commits.
 */

import type { AuthService, Caller, Requirement } from '../../api/auth/access.ts';
import type { RequestContext } from '../../api/index.ts';
import { MAX_NARROW_TXN_KEYS, MAX_STEP_KEYS, MAX_TXN_KEYS } from '../../api/limits/cluster-limits.ts';
import { arityError, keyword } from '../commands/arguments.ts';
import { type Args, type Command, type NodeServices, runInTurn, type Session } from '../commands/definition.ts';
import { findCommand } from '../commands/table.ts';
import { requestBytesMax } from '../keyspace/limits.ts';
import { nameOf } from '../keyspace/workspace.ts';
import {
  type Bytes,
  CommandError,
  ELEMENT_BYTES,
  type ErrorReply,
  errorReply,
  isError,
  isTransient,
  isTryAgain,
  NULL_ARRAY,
  OK,
  type Protocol,
  partialDeletion,
  type Reply,
  replyBytes,
  replyOf,
} from '../protocol/reply.ts';
import type { Request } from '../protocol/request-parser.ts';
import type { Hub } from '../pubsub/hub.ts';
import { publish } from '../pubsub/publish.ts';
import { type Outlet, Subscriber } from '../pubsub/subscriber.ts';
import { SessionScripts } from '../scripts/session-scripts.ts';
import type { SharedScripts } from '../scripts/shared-scripts.ts';
import type { Executor } from '../steps/executor.ts';
import { MAX_SHARED_BYTES, type Requester } from '../steps/jobs.ts';
import { firstSegmentOrAll } from '../steps/segments.ts';
import type { Step, StepResult } from '../steps/step.ts';
import { contextOf } from '../steps/store.ts';
import { Block, type Call, callOf, checkKeyCount, isDeletion, requirementsOf, stepOf } from './block.ts';
import { WaitBudget } from './wait-budget.ts';

const MAX_PIPELINE = 1_000;
/** How long a connection caches its token's grants and limits. `Caller.check` always uses the current grants. */
const IDENTITY_MS = 500;
const QUEUED: Reply = { status: 'QUEUED' };
/** The commands allowed while subscribed in RESP2, where a client could not tell other replies from messages. */
const WHILE_SUBSCRIBED = /^(p?(un)?subscribe|ping|quit|reset)$/;
/** Limits the replies of a block's `serve` commands, such as COMMAND, which the limits of a step do not cover. */
const MAX_SERVED_BYTES = 1_048_576;
const REPLIES_TOO_LARGE: Reply = {
  error: `ERR replies too large: the limit for commands without keys in one transaction is ${MAX_SERVED_BYTES} bytes`,
};
const NO_AUTH = 'NOAUTH Authentication required.';

export interface SessionServices extends NodeServices {
  readonly executor: Executor;
  readonly hub: Hub;
  readonly sharedScripts: SharedScripts;
  readonly auth: AuthService;
  readonly monotonicMs: () => number;
}

/** What a session needs of its connection. */
export interface Peer extends Outlet {
  readonly id: number;
  readonly address: string | undefined;
  /** Called when the token has changed, or may have other limits. */
  onCaller(caller: Caller): void;
  /** @throws CommandError if the token has too many connections */
  onAuthenticated(): void;
  /**
   * Counts a command against the token's rate limit.
   * @throws CommandError if that is exceeded
   */
  admit(call: Call): void;
  /** Called once per request, in order. `command` is null if the request names none. */
  reply(reply: Reply, command: Command | null, arrivedMs: number): void;
  /** Keeps pushed messages back, or sends those that were kept. */
  holdPushes(isHeld: boolean): void;
}

/** A request that has not been answered. It has a reply, or a step, or calls to serve, or (for EXEC) the last two. */
interface Pending {
  readonly command: Command | null;
  readonly arrivedMs: number;
  readonly bytes: number;
  readonly reply?: Reply;
  readonly step?: Step;
  /** Set if the request may change the session. No further request is accepted until it has been answered. */
  readonly calls?: readonly Call[];
  /** For a block with `calls`: the database after its SELECTs. */
  readonly database?: number;
  /** A part of a deletion, whose reply is merged into that of the next entry. */
  readonly isPartial?: boolean;
}

/** Adds up the replies to the parts of a deletion. */
function mergeParts(earlier: Reply, next: Reply): Reply {
  const failure = [earlier, next].find(isError);
  return failure === undefined ? Number(earlier) + Number(next) : partialDeletion(failure);
}

const changesSession = ({ command }: Call): boolean => command.serve !== undefined || command.name === 'select';

export class ClientSession implements Session {
  readonly id: number;
  readonly node: SessionServices;
  protocol: Protocol = 2;
  database = 0;
  name: Bytes | null = null;
  expectsReadyCheck = false;
  caller!: Caller;
  readonly subscriber: Subscriber;
  readonly scripts: SessionScripts;
  readonly #peer: Peer;
  readonly #budget: WaitBudget;
  #authorization: string | undefined;
  #identifiedMs = 0;
  #block: Block | null = null;
  #watched = new Map<Bytes, number>();
  #watchedBytes = 0;
  /** Set after a failed WATCH. The block that it was to guard may be in the pipeline already, and must not run. */
  #hasFailedWatch = false;
  #pending: Pending[] = [];
  #pendingBytes = 0;
  /** How many steps to submit at once. It shrinks when the executor takes only a part, as it does for large values. */
  #window = MAX_PIPELINE;
  #arrivedMs = 0;
  /** An EVALSHA that is accepted only after the other nodes have been asked for its script. */
  #awaitingScript: Bytes[] | null = null;
  /** The merged replies to the parts of the current deletion so far. */
  #partialReply: Reply | undefined;
  #isAdvancing = false;

  constructor(node: SessionServices, peer: Peer) {
    this.id = peer.id;
    this.node = node;
    this.#peer = peer;
    this.#budget = new WaitBudget(node.executor.store, node.monotonicMs);
    this.subscriber = new Subscriber(node.hub, this, peer);
    this.scripts = new SessionScripts(node.sharedScripts, () => this.caller.idempotencyScope);
    this.#identify(undefined);
  }

  get isAuthenticated(): boolean {
    return this.#authorization !== undefined || this.caller.principal !== null;
  }

  /** The memory of the requests that it holds. */
  get bytes(): number {
    const awaitingBytes = this.#awaitingScript === null ? 0 : replyBytes(this.#awaitingScript);
    return this.#pendingBytes + awaitingBytes + (this.#block?.bytes ?? 0) + this.#watchedBytes;
  }

  /** True from WATCH or MULTI until the transaction ends. */
  get isInTransaction(): boolean {
    return this.#block !== null || this.#watched.size > 0;
  }

  get hasPending(): boolean {
    return this.#pending.length > 0 || this.#awaitingScript !== null;
  }

  /** False until `advance` has made room. */
  get acceptsRequests(): boolean {
    if (this.#awaitingScript !== null) return false;
    const { length } = this.#pending;
    return length < MAX_PIPELINE && this.#pendingBytes < MAX_SHARED_BYTES && !this.#pending[length - 1]?.calls;
  }

  /** Call when the next request has not waited for earlier ones. It then has the whole timeout. */
  beginPipeline(): void {
    this.#budget.reset();
  }

  /** See `RequestParser.maySplit`. */
  readonly maySplit = (name: Bytes): boolean => this.#block === null && isDeletion(keyword(name));

  /** Adds a request to the pipeline. */
  accept(request: Request, nowMs: number): void {
    this.#arrivedMs = nowMs;
    if (nowMs - this.#identifiedMs > IDENTITY_MS && this.#authorization !== undefined)
      this.#identify(this.#authorization);
    const isPartial = 'isPartial' in request;
    let command: Command | null = null;
    try {
      if (!Array.isArray(request)) throw new CommandError(request);
      command = findCommand(request);
      // This comes first, because `callOf` puts a script in the cache.
      if (!command.allowsAnonymous && !this.isAuthenticated)
        throw new CommandError({ error: NO_AUTH, code: 'unauthenticated' });
      if (request !== this.#awaitingScript && this.scripts.lacks(command, request)) this.#awaitingScript = request;
      else this.#accept(callOf(command, request, this.#block?.database ?? this.database, this.scripts), isPartial);
    } catch (error) {
      this.#push(command, 0, { reply: this.#reject(request, command, replyOf(error)), isPartial });
    }
  }

  /** Applies a rejection to the block or the watch that it concerns, and returns the reply. */
  #reject(request: Request, command: Command | null, reply: ErrorReply): ErrorReply {
    const block = this.#block;
    const name = keyword((Array.isArray(request) ? request[0] : request.name) ?? '');
    const isMalformed = Array.isArray(request) && command === null;
    if (name === 'watch' && block === null && !isMalformed && this.isAuthenticated) this.#hasFailedWatch = true;
    this.abortBlock();
    if (block !== null && !isTransient(reply)) block.isInvalid = true;
    if (name !== 'exec' || (block === null && !isMalformed)) return reply;
    if (block?.isInvalid === false) this.database = block.database;
    this.#block = null;
    this.unwatch();
    return { error: `EXECABORT Transaction discarded because of: ${reply.error.replace(/^ERR /, '')}` };
  }

  #accept(call: Call, isPartial: boolean): void {
    const { command, args, bytes } = call;
    if (!command.allowsAnonymous && !command.isUnconditional) {
      this.check(requirementsOf(call, this.caller.principal));
      this.#peer.admit(call);
    }
    if (command.serve === undefined && command.name !== 'select') this.expectsReadyCheck = false;
    const isListening = this.protocol === 2 && this.subscriber.count > 0;
    if (isListening && !WHILE_SUBSCRIBED.test(command.name)) {
      const allowed = 'only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context';
      throw new CommandError(`ERR Can't execute '${command.name}': ${allowed}`);
    }
    if (isListening && command.name === 'ping') {
      if (args.length > 2) throw arityError('ping');
      this.#push(command, 0, { reply: ['pong', args[1] ?? ''] });
    } else if (this.#block !== null && command.inBlock !== 'runs') {
      this.#block.add(call, requestBytesMax(this.node.valueBytes));
      this.#push(null, 0, { reply: QUEUED });
    } else if (command.control !== undefined) {
      const reply = command.control(this, args);
      if (reply !== undefined) this.#push(command, 0, { reply });
    } else if (command.serve !== undefined) {
      this.#push(command, bytes, { calls: [call] });
    } else {
      this.#push(command, bytes, { step: stepOf(this.database, [call], null), isPartial });
      if (isDeletion(command.name) && call.names.length > MAX_STEP_KEYS.write) this.#split(this.#pending.length - 1);
    }
  }

  /** Replaces a pending deletion with parts that are each atomic. No limit applies to those of a second split. */
  #split(at: number): void {
    const { step, ...whole } = this.#pending[at]!;
    const [name, ...keys] = step!.calls[0]!;
    const size = keys.length > MAX_TXN_KEYS ? MAX_TXN_KEYS : MAX_NARROW_TXN_KEYS;
    const parts = Array.from({ length: Math.ceil(keys.length / size) }, (_, i): Pending => {
      const call = callOf(
        whole.command!,
        [name!, ...keys.slice(i * size, (i + 1) * size)],
        step!.database,
        this.scripts,
      );
      const isPartial = whole.isPartial === true || (i + 1) * size < keys.length;
      return { ...whole, bytes: call.bytes, step: stepOf(step!.database, [call], null), isPartial };
    });
    this.#pending.splice(at, 1, ...parts);
    this.#pendingBytes += parts.reduce((sum, { bytes }) => sum + bytes, -whole.bytes);
  }

  /** If the last result is that of a deletion that the store could not take at once, splits it and drops the result. */
  #splitRejected(steps: readonly Step[], results: readonly StepResult[]): readonly StepResult[] {
    const [step, reply = null] = [steps[results.length - 1]!, results.at(-1)?.reply];
    if (!isError(reply) || reply.code !== 'value_too_large') return results;
    const at = this.#pending.findIndex((each) => each.step === step);
    if (!isDeletion(this.#pending[at]!.command?.name) || step.names.length <= MAX_NARROW_TXN_KEYS) return results;
    this.#split(at);
    return results.slice(0, -1);
  }

  #push(command: Command | null, bytes: number, work: Omit<Pending, 'command' | 'arrivedMs' | 'bytes'>): void {
    this.#pending.push({ command, arrivedMs: this.#arrivedMs, bytes, ...work });
    this.#pendingBytes += bytes;
  }

  /** Answers the first pending requests, or fails a later one. Must not be called again before it has settled. */
  async advance(requester: Requester): Promise<void> {
    if (this.#isAdvancing) throw new Error('invariant: the commands of a connection are submitted twice');
    this.#isAdvancing = true;
    if (this.#awaitingScript !== null) {
      await this.scripts.exist([this.#awaitingScript[1]!]);
      this.accept(this.#awaitingScript, this.#arrivedMs);
      this.#awaitingScript = null;
    }
    const steps = firstSegmentOrAll(this.#nextSteps(), this.node.kv);
    const results = steps.length === 0 ? [] : await this.#runSteps(steps, requester);
    let [answered, next] = [0, 0];
    for (const { command, arrivedMs, bytes, reply, step, calls, database, isPartial } of this.#pending) {
      if (step !== undefined && next === results.length) break;
      // The replies so far must not wait for a command that may take long.
      if (step === undefined && calls !== undefined && answered > 0) break;
      const result = step && results[next++]!;
      // The commands behind a block rely on its SELECT, so that takes effect even if an outage fails the block.
      if (database !== undefined) this.database = isTransient(result!.reply) ? database : result!.database;
      // Messages must not follow the reply that ends their subscription.
      if (calls !== undefined) this.#peer.holdPushes(false);
      const ready =
        calls === undefined ? (result?.reply ?? reply ?? null) : await this.#serve(calls, result, requester);
      const merged = this.#partialReply === undefined ? ready : mergeParts(this.#partialReply, ready);
      this.#partialReply = isPartial ? merged : undefined;
      if (!isPartial) this.#peer.reply(merged, command, arrivedMs);
      this.#pendingBytes -= bytes;
      answered++;
    }
    this.#pending.splice(0, answered);
    this.#isAdvancing = false;
    this.subscriber.confirm();
    this.#peer.holdPushes(false);
  }

  /** Resolves to the results of the first steps, once their messages and loaded scripts have reached the other nodes. */
  async #runSteps(steps: readonly Step[], requester: Requester): Promise<readonly StepResult[]> {
    const run = (timeoutMs: number) => this.node.executor.run(steps, requester, timeoutMs);
    const results = this.#splitRejected(steps, await this.#budget.runSteps(steps, run));
    if (results.length === steps.length) this.#window = Math.min(MAX_PIPELINE, 2 * this.#window);
    // An outage also ends a batch early, but says nothing about how many steps fit.
    else if (!steps.some(({ failure }) => isTryAgain(failure))) this.#window = Math.max(1, results.length);
    if (steps.some(({ hasScript }) => hasScript)) await this.scripts.publish(steps.slice(0, results.length));
    if (results.every(({ published }) => published === undefined)) return results;
    // As in Valkey, a connection gets its own message after the reply to the command that has published it.
    this.#peer.holdPushes(true);
    return publish(this.node.kv.messages, results, requester);
  }

  #nextSteps(): Step[] {
    const steps: Step[] = [];
    let [names, bytes] = [0, 0];
    for (const { step } of this.#pending) {
      if (step === undefined) continue;
      names += step.names.length;
      bytes += step.bytes;
      if (steps.length > 0 && (steps.length === this.#window || names > MAX_TXN_KEYS || bytes > MAX_SHARED_BYTES))
        break;
      steps.push(step);
    }
    return steps;
  }

  /** Returns the reply to a command, or to a block, that may change the session. */
  async #serve(calls: readonly Call[], result: StepResult | undefined, requester: Requester): Promise<Reply> {
    if (result === undefined) return this.#serveCall(calls[0]!, requester);
    // Like SELECT, CLIENT SETNAME must not depend on the shards of a block's keys.
    if (isTransient(result.reply))
      for (const call of calls) if (call.command.name === 'client|setname') await this.#serveCall(call, requester);
    if (!Array.isArray(result.reply)) return result.reply;
    const replies: Reply[] = [];
    let next = 0;
    let servedBytes = 0;
    for (const call of calls) {
      if (call.command.serve === undefined) {
        replies.push(result.reply[next++]);
        continue;
      }
      const serve = async () => (requester.isCancelled() ? null : this.#serveCall(call, requester));
      const reply = servedBytes > MAX_SERVED_BYTES ? REPLIES_TOO_LARGE : await runInTurn(requester, serve);
      servedBytes += replyBytes(reply);
      replies.push(reply);
    }
    return replies;
  }

  async #serveCall(call: Call, requester: Requester): Promise<Reply> {
    const { command, args } = call;
    const serve = async (timeoutMs: number): Promise<Reply> =>
      command.serve!(this, args, { ...contextOf(requester, timeoutMs), inTurn: requester.inTurn });
    const reply = await this.#budget.serve(call, (timeoutMs) => serve(timeoutMs).catch(replyOf));
    if (command.name === 'watch' && isError(reply)) this.#hasFailedWatch = true;
    return reply;
  }

  async authenticate(token: Bytes): Promise<void> {
    const authorization = `Bearer ${token}`;
    if (this.subscriber.count > 0 && authorization !== this.#authorization)
      throw new CommandError('ERR a connection cannot change its token while it has subscriptions');
    const caller = await this.node.auth.authenticate(authorization, this.#origin);
    const error = caller.check(['authenticated'])?.error;
    if (error?.code === 'unauthenticated')
      throw new CommandError({
        error: 'WRONGPASS invalid username-password pair or user is disabled.',
        code: error.code,
      });
    if (error !== undefined) {
      // The token cannot be verified now. The commands that were meant for it must not run with the previous token.
      if (authorization !== this.#authorization) this.#identify(undefined);
      throw new CommandError(errorReply(error));
    }
    this.#identify(authorization);
    this.#peer.onAuthenticated();
  }

  check(requirements: readonly Requirement[]): void {
    const denial = this.caller.check(requirements);
    if (denial !== null) throw new CommandError(errorReply(denial.error));
  }

  beginBlock(): void {
    this.#block = new Block(this.database, this.#watched.keys());
  }

  /** Frees the queued commands. EXEC then fails. */
  abortBlock(): void {
    this.#block?.abort();
  }

  endBlock(action: 'exec' | 'discard'): Reply | undefined {
    const [block, watched, hasFailedWatch] = [this.#block, this.#watched, this.#hasFailedWatch];
    if (block === null) throw new CommandError(`ERR ${action.toUpperCase()} without MULTI`);
    // A block may have been open for long, and the token may have lost a grant since its commands were queued.
    if (action === 'exec') this.check(block.requirements(this.caller.principal));
    this.#block = null;
    this.unwatch();
    if (action === 'discard') return OK;
    // Valkey would have run the block, so the commands behind it rely on its SELECT.
    if ((block.isAborted || hasFailedWatch) && !block.isInvalid) this.database = block.database;
    if (block.isAborted) return { error: 'EXECABORT Transaction discarded because of previous errors.' };
    if (hasFailedWatch) return NULL_ARRAY;
    const { calls, bytes, database } = block;
    const step = stepOf(
      this.database,
      calls.filter(({ command }) => command.serve === undefined),
      watched,
      [...block.names],
    );
    this.#push(findCommand(['exec']), bytes, calls.some(changesSession) ? { step, calls, database } : { step });
    return undefined;
  }

  async watch(keys: Args, context: RequestContext): Promise<void> {
    const names = [...new Set(keys.map((key) => nameOf(this.database, key)))].filter(
      (name) => !this.#watched.has(name),
    );
    if (names.length === 0) return;
    checkKeyCount(this.#watched.size + names.length, false);
    const bytes = names.reduce((sum, { length }) => sum + length + 2 * ELEMENT_BYTES, this.#watchedBytes);
    const bytesMax = requestBytesMax(this.node.valueBytes);
    if (bytes > bytesMax) throw new CommandError(`ERR too many watched keys: the limit is ${bytesMax} bytes`);
    const result = await this.node.executor.store.revisions(names, context);
    if (!result.ok) throw new CommandError(errorReply(result.error));
    this.#watchedBytes = bytes;
    for (const [i, name] of names.entries()) this.#watched.set(name, result.value[i]!);
  }

  unwatch(): void {
    this.#watched = new Map();
    this.#watchedBytes = 0;
    this.#hasFailedWatch = false;
  }

  reset(): void {
    this.#block = null;
    this.unwatch();
    this.subscriber.clear();
    this.protocol = 2;
    this.database = 0;
    this.name = null;
    this.#identify(undefined);
  }

  quit(): void {
    this.#peer.end();
  }

  get #origin() {
    return { address: this.#peer.address, method: 'REDIS', target: '' };
  }

  #identify(authorization: string | undefined): void {
    this.#identifiedMs = this.node.monotonicMs();
    const caller = this.node.auth.identify(authorization, this.#origin);
    // If the token has just ended, keep its caller. It denies every command, and its next check closes the connection.
    if (caller.principal === null && authorization !== undefined && authorization === this.#authorization) return;
    this.#authorization = authorization;
    this.caller = caller;
    this.#peer.onCaller(this.caller);
  }
}
