/** Checks the client's options and wires the parts that all its methods share. */

import { withoutLogin } from '../api/text/url.ts';
import { abortable, onAbort } from './abort.ts';
import {
  BOOLEAN,
  BYTES,
  checkedWord,
  checkOptions,
  checkType,
  FUNCTION,
  NUMBER,
  type OptionTypes,
  STRING,
} from './arguments.ts';
import { ClusterIdentity } from './calls/cluster-identity.ts';
import { Coalescer } from './calls/coalescer.ts';
import { Credentials } from './calls/credentials.ts';
import { Dispatcher } from './calls/dispatcher.ts';
import { KeyTurns } from './calls/key-turns.ts';
import { LeaderDirectory } from './calls/leader-directory.ts';
import { NodeProbes } from './calls/node-probes.ts';
import { checkTimeout, RetryingCaller } from './calls/retrying-caller.ts';
import { Session } from './calls/session.ts';
import { type ClientClock, type ClientRandom, idGenerator, systemClock, systemRandom } from './system-ports.ts';
import { createAxiosSend } from './transport/axios-send.ts';
import { type HttpSend, NotSent } from './transport/http-send.ts';
import type { QuorateClientOptions } from './types.ts';

export interface ClientContext {
  readonly caller: RetryingCaller;
  readonly credentials: Credentials;
  readonly directory: LeaderDirectory;
  readonly identity: ClusterIdentity;
  readonly session: Session;
  readonly turns: KeyTurns;
  /** The fencing token and lease of each lock that this client holds, by the lock's name in Latin-1. */
  readonly heldLocks: Map<string, { readonly token: bigint; readonly lease: string }>;
  readonly clock: ClientClock;
  readonly random: ClientRandom;
  /** The default timeout of a call. */
  readonly timeoutMs: number;
  /** True if the application has chosen `timeoutMs`. */
  readonly isTimeoutSet: boolean;
  /** See `QuorateClientOptions.coalesce`. */
  readonly coalesce: boolean;
  /** Aborts when the client is closed. */
  readonly closed: AbortSignal;
  /** Returns a globally unique ID. */
  newId(): string;
  close(): void;
}

const TIMEOUT_MS_DEFAULT = 10_000;
const CLIENT_OPTIONS: OptionTypes<QuorateClientOptions> = {
  endpoints: ['Array'],
  ca: [...BYTES, ...FUNCTION],
  token: [...STRING, ...FUNCTION],
  clusterId: STRING,
  followRestore: BOOLEAN,
  timeoutMs: NUMBER,
  direct: [...BOOLEAN, ...STRING],
  coalesce: BOOLEAN,
  failFast: BOOLEAN,
  send: FUNCTION,
  clock: ['Object'],
  random: ['Object'],
};

function checkEndpoint(endpoint: string): string {
  if (!/^https?:\/\/[^/]/.test(endpoint) || !URL.canParse(endpoint)) {
    throw new RangeError(`invalid endpoint ${JSON.stringify(withoutLogin(endpoint))} (example: http://127.0.0.1:7001)`);
  }
  // `withoutPasswords` takes a space for the end of a URL.
  return endpoint.trimEnd().replace(/\/+$/, '').replace(/\s/g, encodeURIComponent);
}

/** Returns a transport that sends nothing once `closed` has aborted, and then ends the requests in flight. */
function createTransport({ send, ca }: QuorateClientOptions, closed: AbortSignal): HttpSend {
  if (send !== undefined && ca !== undefined) throw new TypeError('ca: cannot be combined with send');
  const builtIn = send === undefined ? createAxiosSend(ca) : null;
  onAbort(closed, () => builtIn?.close());
  return (request) => {
    if (closed.aborted) return Promise.reject(new NotSent('the client was closed'));
    // Only the built-in transport can tell whether a request that it ends has been sent.
    return builtIn?.send(request) ?? abortable(send!(request), closed);
  };
}

export function createContext(options: QuorateClientOptions): ClientContext {
  checkOptions(options, CLIENT_OPTIONS);
  checkType('endpoints', options.endpoints, CLIENT_OPTIONS.endpoints);
  if (options.endpoints.length === 0) throw new RangeError('endpoints: must not be empty');
  const { clock = systemClock, random = systemRandom, direct = true, coalesce = true, failFast = false } = options;
  const fallback = direct === 'fallback';
  if (typeof direct === 'string' && !fallback) throw new TypeError("direct: expected a boolean or 'fallback'");
  const timeoutMs = checkTimeout(options.timeoutMs ?? TIMEOUT_MS_DEFAULT);
  const endpoints = [...new Set(options.endpoints.map(checkEndpoint))];
  const credentials = new Credentials(options.token, clock);
  const clusterId = options.clusterId === undefined ? undefined : checkedWord('clusterId', options.clusterId);
  const { followRestore: follow = clusterId === undefined } = options;
  const directory = new LeaderDirectory({
    endpoints,
    nowMs: () => clock.monotonicMs(),
    random: () => random.next(),
    direct: direct === true,
    fallback,
  });
  const closing = new AbortController();
  const closed = closing.signal;
  const send = createTransport(options, closed);
  const session = new Session();
  const onMove = (): void => {
    directory.reset();
    session.token = null;
  };
  const identity = new ClusterIdentity({ send, clock, directory, endpoints, closed, clusterId, follow, onMove });
  const needsWitnesses = follow && direct !== true && endpoints.length === 1;
  const probes = new NodeProbes({ send, clock, directory, identity });
  const ports = { clock, credentials, directory, identity, probes, closed };
  const dispatcher = new Dispatcher({ ...ports, send, session, needsWitnesses, fallback });
  const sender = coalesce ? new Coalescer(dispatcher, directory, clock) : dispatcher;
  return {
    caller: new RetryingCaller({ ...ports, sender, random, failFast, timeoutMs }),
    credentials,
    directory,
    identity,
    session,
    clock,
    random,
    turns: new KeyTurns(),
    heldLocks: new Map(),
    timeoutMs,
    isTimeoutSet: options.timeoutMs !== undefined,
    coalesce,
    closed,
    newId: idGenerator(options.random),
    close: () => closing.abort(new DOMException('the client was closed', 'AbortError')),
  };
}
