/**
 * Checks that a write takes effect at most once. With an idempotency key, a repeat must return the first result, even
 * after the slot has moved. Without one, the write must not be applied twice.
 */
import { isRefusal } from '../../../../src/kv/api/data/op-traits.ts';
import { isWrite, type KvCommand, type KvResult } from '../../../../src/kv/storage/store/index.ts';

type WriteCommand = Extract<KvCommand, { readonly idempotency: unknown; readonly key: unknown }>;

/** Matches the values that are unique to one workload operation. */
const UNIQUE_VALUE = /^(c\d+-|h)\d+(\.*)$/;

export class AtMostOnce {
  /** The first fingerprint and result, by key and idempotency key. */
  readonly #results = new Map<string, { readonly fingerprint: string; readonly result: string }>();

  /** Revisions of writes without an idempotency key, by key and value. */
  readonly #stored = new Map<string, string>();

  applied(command: KvCommand, result: KvResult): string | null {
    if (!isWrite(command)) return null;
    return command.idempotency === null ? this.#unkeyed(command, result) : this.#keyed(command, result);
  }

  #unkeyed(command: WriteCommand, result: KvResult): string | null {
    if (command.kind !== 'put' || result.kind !== 'stored') return null;
    const value = Buffer.from(command.value).toString('latin1');
    if (!UNIQUE_VALUE.test(value)) return null;
    const name = `${Buffer.from(command.key).toString('latin1')}=${value}`;
    const first = this.#stored.get(name);
    this.#stored.set(name, `${result.revision}`);
    return first === undefined ? null : `at most once: ${name} was stored as ${first}, and again as ${result.revision}`;
  }

  #keyed(command: WriteCommand, result: KvResult): string | null {
    if (command.idempotency === null) return null;
    if (result.kind === 'not_serving' || result.kind === 'blocked' || result.kind === 'malformed') return null;
    const key = Buffer.from(command.key).toString('latin1');
    const name = `${key} ${command.idempotency.key}`;
    const fingerprint = Buffer.from(command.idempotency.fingerprint).toString('hex');
    const now = JSON.stringify(result);
    const first = this.#results.get(name);
    if (first === undefined) {
      // A refusal changes nothing and is not recorded, so a repeat of the write is executed again.
      if (!isRefusal(result)) this.#results.set(name, { fingerprint, result: now });
      return null;
    }
    const expected = first.fingerprint === fingerprint ? first.result : '{"kind":"conflict"}';
    return now === expected
      ? null
      : `at most once: ${command.kind} of ${key} (${command.idempotency.key}) returned ${now}, expected ${expected}`;
  }
}
