/** Wraps QuorateClient and records each operation and its outcome in a history. */
import type { Condition } from '../checker/history.ts';
import { type Attempt, Recorder } from './recorder.ts';
import type { NamedClient, WorkloadContext } from './workload.ts';

const FINAL_ATTEMPTS = 3;

export interface WriteOptions {
  readonly ifMatch?: string;
  readonly ifNoneMatch?: '*';
  readonly idempotencyKey?: string | false;
}

export class RecordingClient extends Recorder {
  readonly #client: NamedClient;

  constructor(client: NamedClient, context: WorkloadContext) {
    super(client.name, context);
    this.#client = client;
  }

  get(key: string): Promise<Attempt> {
    return this.recorded({ kind: 'get', key }, () =>
      this.attempt(async () => {
        const found = await this.#client.get(key);
        if (found === null) return { kind: 'missing' };
        const { revision, version } = found;
        return { kind: 'found', value: String(found.value), revision: Number(revision), version };
      }),
    );
  }

  /** Records a final read of each key. Throws if one keeps failing. */
  async readAll(keys: readonly string[]): Promise<void> {
    for (const key of keys) {
      for (let attempt = 1; ; attempt++) {
        const read = await this.get(key);
        if (read.kind === 'answer') break;
        if (attempt === FINAL_ATTEMPTS) throw new Error(`final read of ${key} failed: ${read.reason}`);
      }
    }
  }

  put(key: string, value: string, guard: WriteOptions = {}): Promise<Attempt> {
    const condition = conditionOf(guard);
    return this.recorded({ kind: 'put', key, value, condition, ...idempotency(guard) }, () =>
      this.write(key, value, guard),
    );
  }

  delete(key: string, guard: WriteOptions = {}): Promise<Attempt> {
    return this.recorded({ kind: 'delete', key, condition: conditionOf(guard) }, () =>
      this.attempt(async () => {
        const deleted = await this.#client.delete(key, guard);
        return deleted === null ? { kind: 'missing' } : { kind: 'deleted', revision: Number(deleted.revision) };
      }),
    );
  }

  /** Not recorded; for use inside a compound operation. */
  write(key: string, value: string, guard: WriteOptions = {}): Promise<Attempt> {
    return this.attempt(async () => {
      const { revision, version, created } = await this.#client.put(key, value, guard);
      return { kind: 'stored', revision: Number(revision), version, created };
    });
  }
}

function conditionOf({ ifMatch, ifNoneMatch }: WriteOptions): Condition {
  if (ifMatch === '*') return { kind: 'exists' };
  if (ifMatch !== undefined) return { kind: 'revision', revision: Number(ifMatch) };
  return ifNoneMatch === undefined ? { kind: 'none' } : { kind: 'absent' };
}

const idempotency = ({ idempotencyKey }: WriteOptions): { idempotencyKey?: string } =>
  typeof idempotencyKey === 'string' ? { idempotencyKey } : {};
