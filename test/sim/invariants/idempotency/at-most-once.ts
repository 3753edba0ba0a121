/**
 * Checks that a write takes effect at most once. With an idempotency key, a repeat must return the first result, even
 * after the slot has moved. Without one, the write must not be applied twice.
 */
import { isWrite, type KvCommand, type KvResult } from '../../../../src/kv/store/index.js';

type WriteCommand = Extract<KvCommand, { readonly idempotency: unknown; readonly key: unknown }>;

/** Matches the values that are unique to one workload operation. */
const OWN = /^(c\d+-|h)\d+(\.*)$/;

export class OneEffect {
  /** The first fingerprint and result, by key and idempotency key. */
  readonly #answers = new Map<string, { readonly fingerprint: string; readonly answer: string }>();

  /** Revisions of writes without an idempotency key, by key and value. */
  readonly #stored = new Map<string, string>();

  applied(command: KvCommand, answer: KvResult): string | null {
    if (!isWrite(command)) return null;
    return command.idempotency === null ? this.#unkeyed(command, answer) : this.#keyed(command, answer);
  }

  #unkeyed(command: WriteCommand, answer: KvResult): string | null {
    if (command.kind !== 'put' || answer.kind !== 'stored') return null;
    const value = Buffer.from(command.value).toString('latin1');
    if (!OWN.test(value)) return null;
    const name = `${Buffer.from(command.key).toString('latin1')}=${value}`;
    const first = this.#stored.get(name);
    this.#stored.set(name, `${answer.revision}`);
    return first === undefined ? null : `at most once: ${name} was stored as ${first}, and again as ${answer.revision}`;
  }

  #keyed(command: WriteCommand, answer: KvResult): string | null {
    if (command.idempotency === null) return null;
    if (answer.kind === 'not_serving' || answer.kind === 'malformed') return null;
    const key = Buffer.from(command.key).toString('latin1');
    const name = `${key} ${command.idempotency.key}`;
    const fingerprint = Buffer.from(command.idempotency.fingerprint).toString('hex');
    const now = JSON.stringify(answer);
    const first = this.#answers.get(name);
    if (first === undefined) {
      this.#answers.set(name, { fingerprint, answer: now });
      return null;
    }
    const due = first.fingerprint === fingerprint ? first.answer : '{"kind":"conflict"}';
    return now === due
      ? null
      : `at most once: ${command.kind} of ${key} (${command.idempotency.key}) returned ${now}, expected ${due}`;
  }
}
