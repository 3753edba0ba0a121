/** Wraps QuorateClient and records each operation and its outcome in a history. */

import type { Answer, Condition, HistoryRecorder, Invocation } from '../../../src/kv/chaos/checker/history.js';
import { REJECTIONS } from '../../../src/kv/chaos/client-workloads/workload.js';
import { OutcomeUnknown, type QuorateClient, QuorateError } from '../../../src/kv/client/index.js';
import { connect } from '../connect.js';

const TIMEOUT_MS = 10_000;
/** Shorter, since a pinned client cannot fail over. */
const PINNED_TIMEOUT_MS = 3_000;

export interface WriteOptions {
  readonly ifMatch?: string;
  readonly ifNoneMatch?: '*';
  readonly idempotencyKey?: string | false;
}

export type Attempt =
  | { readonly kind: 'answer'; readonly answer: Answer }
  | { readonly kind: 'failed'; readonly reason: string }
  | { readonly kind: 'unknown'; readonly reason: string };

const answered = (answer: Answer): Attempt => ({ kind: 'answer', answer });

export class RecordingClient {
  readonly name: string;
  readonly #history: HistoryRecorder;
  readonly #client: QuorateClient;
  /** Responses that violate the API contract. */
  readonly violations: string[] = [];

  /**
   * A `pinned` client uses only the first endpoint, even if it is partitioned. This exposes stale responses from
   * deposed leaders.
   */
  constructor(name: string, endpoints: readonly string[], pinned: boolean, history: HistoryRecorder) {
    this.name = name;
    this.#history = history;
    this.#client = pinned
      ? connect({ endpoints: endpoints.slice(0, 1), direct: false, timeoutMs: PINNED_TIMEOUT_MS })
      : connect({ endpoints, timeoutMs: TIMEOUT_MS });
  }

  get plain(): QuorateClient {
    return this.#client;
  }

  close(): void {
    this.#client.close();
  }

  async get(key: string): Promise<Attempt> {
    return this.recorded({ kind: 'get', key }, () => this.read(key));
  }

  async put(key: string, value: string, guard: WriteOptions = {}): Promise<Attempt> {
    const condition = conditionOf(guard);
    return this.recorded({ kind: 'put', key, value, condition, ...idempotency(guard) }, () =>
      this.write(key, value, guard),
    );
  }

  async delete(key: string, guard: WriteOptions = {}): Promise<Attempt> {
    return this.recorded({ kind: 'delete', key, condition: conditionOf(guard) }, () =>
      this.attempt(async () => {
        const deleted = await this.#client.delete(key, guard);
        return deleted === null ? { kind: 'missing' } : { kind: 'deleted', revision: Number(deleted.revision) };
      }),
    );
  }

  /** Not recorded; for use inside a compound operation. */
  read(key: string): Promise<Attempt> {
    return this.attempt(async () => {
      const found = await this.#client.get(key);
      if (found === null) return { kind: 'missing' };
      const { revision, version } = found;
      return { kind: 'found', value: String(found.value), revision: Number(revision), version };
    });
  }

  write(key: string, value: string, guard: WriteOptions = {}): Promise<Attempt> {
    return this.attempt(async () => {
      const { revision, version, created } = await this.#client.put(key, value, guard);
      return { kind: 'stored', revision: Number(revision), version, created };
    });
  }

  /** Records `operation` as one history entry. */
  async recorded(invocation: Omit<Invocation, 'client'>, operation: () => Promise<Attempt>): Promise<Attempt> {
    const id = this.#history.invoke({ client: this.name, ...invocation });
    const attempt = await operation();
    if (attempt.kind === 'answer') this.#history.ok(id, attempt.answer);
    else if (attempt.kind === 'failed' || invocation.kind === 'get') this.#history.fail(id, attempt.reason);
    else this.#history.unknown(id, attempt.reason);
    return attempt;
  }

  /** Reports a malformed value from an unrecorded read, which the checker would not see. */
  reportCorruptRead(key: string, value: string): Attempt {
    const finding = `${this.name} read a value of ${key} that was never written: ${JSON.stringify(value)}`;
    // The same value is likely to be read repeatedly.
    if (!this.violations.includes(finding)) this.violations.push(finding);
    return { kind: 'failed', reason: 'malformed value' };
  }

  async attempt(call: () => Promise<Answer>): Promise<Attempt> {
    try {
      return answered(await call());
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      if (error instanceof OutcomeUnknown) return { kind: 'unknown', reason: error.detail };
      if (error.code === 'precondition_failed') {
        const { revision } = error.problem;
        if (revision === undefined) return answered({ kind: 'precondition_failed' });
        return answered({ kind: 'precondition_failed', revision: revision === null ? null : Number(revision) });
      }
      if (!REJECTIONS.has(error.code)) this.violations.push(`${this.name} received ${error.code}: ${error.detail}`);
      return { kind: 'failed', reason: `${error.code}: ${error.detail}` };
    }
  }
}

function conditionOf({ ifMatch, ifNoneMatch }: WriteOptions): Condition {
  if (ifMatch === '*') return { kind: 'exists' };
  if (ifMatch !== undefined) return { kind: 'revision', revision: Number(ifMatch) };
  return ifNoneMatch === undefined ? { kind: 'none' } : { kind: 'absent' };
}

const idempotency = ({ idempotencyKey }: WriteOptions): { idempotencyKey?: string } =>
  typeof idempotencyKey === 'string' ? { idempotencyKey } : {};
