/**
 * A write with an idempotency key has one effect (F50): whoever applies it again, before or after its slot has moved, gives
 * the first answer. Runs are shorter than answers are remembered. One without such a key is never sent again once it may have had one.
 */
import { isWrite, type KvCommand, type KvResult } from '../../../../src/kv/store/index.js';

type WriteCommand = Extract<KvCommand, { readonly idempotency: unknown; readonly key: unknown }>;

/** Values that no two operations of the workload write. */
const OWN = /^(c\d+-|h)\d+(\.*)$/;

export class OneEffect {
  /** By key and idempotency key: the fingerprint that came first, and its answer. */
  readonly #answers = new Map<string, { readonly fingerprint: string; readonly answer: string }>();

  /** By key and value, of writes without an idempotency key: the revision. */
  readonly #stored = new Map<string, string>();

  /** The first time that an entry is applied. What is wrong, or null. */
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
    return first === undefined ? null : `one effect: ${name} was stored as ${first}, and again as ${answer.revision}`;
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
      : `one effect: ${command.kind} of ${key} under idempotency key ${command.idempotency.key} was answered ${now}, before ${due}`;
  }
}
