/** Checks the client's options and wires the parts that all its methods share. */
import { BOOLEAN, BYTES, checkOptions, checkType, FUNCTION, NUMBER, type OptionTypes, STRING } from './arguments.js';
import { Coalescer } from './calls/coalescer.js';
import { Dispatcher } from './calls/dispatcher.js';
import { LeaderDirectory } from './calls/leader-directory.js';
import { checkTimeout, RetryingCaller } from './calls/retrying-caller.js';
import { Session } from './calls/session.js';
import { type ClientClock, type ClientRandom, idGenerator, systemClock, systemRandom } from './system-ports.js';
import { type AxiosSend, createAxiosSend } from './transport/axios-send.js';
import type { QuorateClientOptions } from './types.js';

export interface ClientContext {
  readonly caller: RetryingCaller;
  readonly directory: LeaderDirectory;
  readonly session: Session;
  readonly clock: ClientClock;
  readonly random: ClientRandom;
  /** The default timeout of a call. */
  readonly timeoutMs: number;
  /** Aborts when the client is closed. */
  readonly closed: AbortSignal;
  /** Returns a globally unique ID. */
  newId(): string;
  close(): void;
}

const TIMEOUT_MS_DEFAULT = 10_000;
const CLIENT_OPTIONS: OptionTypes<QuorateClientOptions> = {
  endpoints: ['Array'],
  ca: BYTES,
  token: STRING,
  timeoutMs: NUMBER,
  direct: BOOLEAN,
  coalesce: BOOLEAN,
  failFast: BOOLEAN,
  send: FUNCTION,
  clock: ['Object'],
  random: ['Object'],
};

function checkEndpoint(endpoint: string): string {
  if (!/^https?:\/\/[^/]/.test(endpoint) || !URL.canParse(endpoint)) {
    throw new RangeError(`invalid endpoint ${JSON.stringify(endpoint)} (example: http://127.0.0.1:7001)`);
  }
  return endpoint.replace(/\/+$/, '');
}

function createTransport({ send, ca, token }: QuorateClientOptions): AxiosSend {
  if (send !== undefined && ca !== undefined) throw new TypeError('ca: cannot be combined with send');
  const transport = send === undefined ? createAxiosSend(ca) : { send, close() {} };
  if (token === undefined) return transport;
  if (!/^[!-~]+$/.test(token.trim())) throw new RangeError('token: must be one word of visible ASCII characters');
  const authorization = `Bearer ${token.trim()}`;
  return {
    send: (request) => transport.send({ ...request, headers: { Authorization: authorization, ...request.headers } }),
    close: transport.close,
  };
}

export function createContext(options: QuorateClientOptions): ClientContext {
  checkOptions(options, CLIENT_OPTIONS);
  checkType('endpoints', options.endpoints, CLIENT_OPTIONS.endpoints);
  if (options.endpoints.length === 0) throw new RangeError('endpoints: must not be empty');
  const { clock = systemClock, random = systemRandom, direct = true, coalesce = true, failFast = false } = options;
  const timeoutMs = checkTimeout(options.timeoutMs ?? TIMEOUT_MS_DEFAULT);
  const directory = new LeaderDirectory({
    endpoints: [...new Set(options.endpoints.map(checkEndpoint))],
    nowMs: () => clock.monotonicMs(),
    random: () => random.next(),
    direct,
  });
  const transport = createTransport(options);
  const session = new Session();
  const dispatcher = new Dispatcher(transport.send, directory, session, options.token !== undefined);
  const sender = coalesce ? new Coalescer(dispatcher, directory, clock) : dispatcher;
  const closing = new AbortController();
  return {
    caller: new RetryingCaller({ sender, clock, random, directory, failFast, timeoutMs }),
    directory,
    session,
    clock,
    random,
    timeoutMs,
    closed: closing.signal,
    newId: idGenerator(options.random),
    close() {
      closing.abort(new DOMException('the client was closed', 'AbortError'));
      transport.close();
    },
  };
}
