/**
 * Background load that records a history for the linearizability checker. `safe` clients use the TypeScript client,
 * with retries and idempotency keys; `plain` clients send each request once, as curl does.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { type Answer, HistoryRecorder, type OperationKind } from '../../../src/kv/chaos/checker/history.ts';
import {
  codeOf,
  jsonOf,
  keyPath,
  NoResponseError,
  type RawResponse,
  rawRequest,
} from '../../../src/kv/chaos/support/raw-http.ts';
import { until } from '../../../src/kv/chaos/support/until.ts';
import { OutcomeUnknown, QuorateClient, QuorateError } from '../../../src/kv/client/index.ts';
import { forEachKey } from './keys.ts';

export interface LoadOptions {
  readonly endpoints: readonly string[];
  readonly safe: number;
  readonly plain: number;
  readonly keys: readonly string[];
  /** Average delay between two operations of one client. */
  readonly pauseMs?: number;
  /** Fractions of all operations that are puts and deletes. */
  readonly puts?: number;
  readonly deletes?: number;
  /** Precedes the clients' names and values, to tell apart several loads that share a history. */
  readonly name?: string;
  /** Default: a new recorder. */
  readonly history?: HistoryRecorder;
  readonly onFailure?: (failure: Failure) => void;
}

/** An operation that failed or has an unknown outcome. */
export interface Failure {
  readonly kind: 'safe' | 'plain';
  readonly operation: OperationKind;
  readonly key: string;
  /** The API or socket error code. */
  readonly code: string;
  readonly detail: string;
}

type Completion = { readonly response: Answer } | { readonly failed: string } | { readonly unknown: string };

const SAFE_TIMEOUT_MS = 20_000;
const FILLERS = 32;

export const newHistory = (): HistoryRecorder => new HistoryRecorder(() => performance.now());

export class Load {
  readonly history: HistoryRecorder;
  readonly failures: Failure[] = [];
  readonly #options: LoadOptions;
  readonly #clients: readonly QuorateClient[];
  #running: Promise<unknown> = Promise.resolve();
  #stopped = false;
  #acknowledged = 0;
  #number = 0;

  private constructor(options: LoadOptions) {
    this.#options = options;
    this.history = options.history ?? newHistory();
    const clients = Math.min(4, options.safe);
    this.#clients = Array.from(
      { length: clients },
      () => new QuorateClient({ endpoints: options.endpoints, timeoutMs: SAFE_TIMEOUT_MS }),
    );
  }

  static start(options: LoadOptions): Load {
    const load = new Load(options);
    const safe = Array.from({ length: options.safe }, (_, i) => load.#loop(`safe${i}`, load.#clients[i % 4]!));
    const plains = Array.from({ length: options.plain }, (_, i) => load.#loop(`plain${i}`, null));
    load.#running = Promise.all([...safe, ...plains]);
    return load;
  }

  /** Writes that were acknowledged so far. */
  get acknowledged(): number {
    return this.#acknowledged;
  }

  /** Resolves once `count` further writes have been acknowledged. */
  async progress(count = 100): Promise<void> {
    const target = this.#acknowledged + count;
    await until(`${count} writes`, 60_000, async () => this.#acknowledged >= target);
  }

  /** Returns the failures whose summary, such as `plain put ECONNRESET`, does not match `allowed`. */
  failuresExcept(allowed: RegExp): Failure[] {
    return this.failures.filter(({ kind, operation, code }) => !allowed.test(`${kind} ${operation} ${code}`));
  }

  /** Resolves when all in-flight operations have completed. */
  async stop(): Promise<void> {
    this.#stopped = true;
    await this.#running;
    for (const client of this.#clients) client.close();
  }

  async #loop(name: string, client: QuorateClient | null): Promise<void> {
    const { keys, pauseMs = 10, puts = 0.6, deletes = 0.05 } = this.#options;
    while (!this.#stopped) {
      const key = keys[Math.floor(Math.random() * keys.length)]!;
      const draw = Math.random();
      const kind = draw < puts ? 'put' : draw < puts + deletes ? 'delete' : 'get';
      await this.#operation((this.#options.name ?? '') + name, client, kind, key);
      await sleep(pauseMs * (0.5 + Math.random()));
    }
  }

  async #operation(name: string, client: QuorateClient | null, kind: 'put' | 'get' | 'delete', key: string) {
    const value = `${name}:${this.#number++}`;
    const id = this.history.invoke({ client: name, kind, key, ...(kind === 'put' ? { value } : {}) });
    const ended = client === null ? await this.#plain(kind, key, value) : await this.#safe(client, kind, key, value);
    if ('response' in ended) {
      this.history.ok(id, ended.response);
      if (kind !== 'get') this.#acknowledged++;
    } else if ('failed' in ended) this.history.fail(id, ended.failed);
    else this.history.unknown(id, ended.unknown);
  }

  async #safe(client: QuorateClient, kind: 'put' | 'get' | 'delete', key: string, value: string): Promise<Completion> {
    try {
      return { response: await runWithClient(client, kind, key, value) };
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      this.#recordFailure('safe', kind, key, error.code, error.detail);
      return error instanceof OutcomeUnknown && kind !== 'get' ? { unknown: error.detail } : { failed: error.detail };
    }
  }

  async #plain(kind: 'put' | 'get' | 'delete', key: string, value: string): Promise<Completion> {
    const { endpoints } = this.#options;
    const base = endpoints[Math.floor(Math.random() * endpoints.length)]!;
    const request = { method: kind.toUpperCase(), ...(kind === 'put' ? { body: value } : {}) };
    let response: RawResponse;
    try {
      response = await rawRequest(base, keyPath(key), request);
    } catch (error) {
      if (!(error instanceof NoResponseError)) throw error;
      this.#recordFailure('plain', kind, key, error.code, error.message);
      return error.sent && kind !== 'get' ? { unknown: error.code } : { failed: error.code };
    }
    const read = parseResponse(kind, response);
    if (read !== null) return { response: read };
    const code = codeOf(response) ?? `status ${response.status}`;
    this.#recordFailure('plain', kind, key, code, response.body.toString());
    return response.status === 504 || response.status === 500 ? { unknown: code } : { failed: code };
  }

  #recordFailure(kind: Failure['kind'], operation: OperationKind, key: string, code: string, detail: string): void {
    const failure = { kind, operation, key, code, detail };
    this.failures.push(failure);
    this.#options.onFailure?.(failure);
  }
}

/** Runs an operation through the client and converts the result for the history. Client errors propagate. */
async function runWithClient(
  client: QuorateClient,
  kind: 'put' | 'get' | 'delete',
  key: string,
  value: string,
): Promise<Answer> {
  switch (kind) {
    case 'put': {
      const { revision, version, created } = await client.put(key, value);
      return { kind: 'stored', revision: Number(revision), version, created };
    }
    case 'get': {
      const found = await client.get(key);
      if (found === null) return { kind: 'missing' };
      const { revision, version } = found;
      return { kind: 'found', value: String(found.value), revision: Number(revision), version };
    }
    case 'delete': {
      const deleted = await client.delete(key);
      if (deleted === null) return { kind: 'missing' };
      return { kind: 'deleted', revision: Number(deleted.revision) };
    }
  }
}

/** Converts an HTTP response for the history. Returns null for an error response. */
function parseResponse(kind: 'put' | 'get' | 'delete', response: RawResponse): Answer | null {
  const { status, headers, body } = response;
  if (status === 404 && kind !== 'put' && codeOf(response) === 'key_not_found') return { kind: 'missing' };
  if (status !== 200 && !(status === 201 && kind === 'put')) return null;
  switch (kind) {
    case 'get': {
      const revision = Number(String(headers.etag).replaceAll('"', ''));
      return { kind: 'found', value: String(body), revision, version: Number(headers['x-quorate-version']) };
    }
    case 'put': {
      const { revision, version } = jsonOf<{ revision: string; version: number }>(response);
      return { kind: 'stored', revision: Number(revision), version, created: status === 201 };
    }
    case 'delete':
      return { kind: 'deleted', revision: Number(jsonOf<{ revision: string }>(response).revision) };
  }
}

/** Writes every key once, each with its own name as the value. */
export const fill = (endpoints: readonly string[], keys: readonly string[], history: HistoryRecorder): Promise<void> =>
  forEachKey(keys, FILLERS, async (key, i, worker) => {
    const id = history.invoke({ client: `fill${worker}`, kind: 'put', key, value: key });
    const base = endpoints[i % endpoints.length]!;
    const stored = parseResponse('put', await rawRequest(base, keyPath(key), { method: 'PUT', body: key }));
    if (stored === null) throw new Error(`${key} could not be written`);
    history.ok(id, stored);
  });

/** Runs the operation once on every key, through a retrying client. A put stores the key's name. */
export async function runOnEach(
  kind: 'put' | 'get' | 'delete',
  client: QuorateClient,
  keys: readonly string[],
  history: HistoryRecorder,
): Promise<Answer[]> {
  const answers: Answer[] = [];
  await forEachKey(keys, FILLERS, async (key, i, worker) => {
    const id = history.invoke({ client: `${kind}${worker}`, kind, key, ...(kind === 'put' ? { value: key } : {}) });
    answers[i] = await runWithClient(client, kind, key, key);
    history.ok(id, answers[i]);
  });
  return answers;
}
