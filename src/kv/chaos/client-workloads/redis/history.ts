/** Translates the replies of the Redis workload for the checkers. See `pipelines.ts` for the kinds of keys. */
import { type Answer, HistoryRecorder, type Invocation } from '../../checker/history.js';
import { checkLinearizable } from '../../checker/linearizability.js';
import { registerModel } from '../../checker/register-model.js';
import { type Access, checkSerializable, type Transaction } from '../../checker/serializability.js';
import type { Resp } from '../../support/resp-client.js';
import type { Call } from '../workload.js';
import { type Command, ELEMENT_BYTES, SHARED_DATABASES, type Step } from './pipelines.js';

/** A step that was sent. Its result has one reply per command. */
export interface StepCall extends Call<readonly Resp[]> {
  readonly step: Step;
}

/** FLUSHDB does not report which keys existed, as the model's delete must. So a deletion is recorded as a put of this. */
const ABSENT = 'absent';

const nameOf = (database: number, key: string): string => `${database}/${key}`;
const isShared = ({ database }: Command): boolean => database < SHARED_DATABASES.length;

/** Returns the keys of a GET or MGET with their values, and nothing for other commands or without a reply. */
function valuesRead({ database, args: [verb, ...keys] }: Command, reply: Resp | undefined): [string, string | null][] {
  if (reply === undefined || (verb !== 'GET' && verb !== 'MGET')) return [];
  const values = (verb === 'GET' ? [reply] : reply) as (string | null)[];
  return keys.map((key, i) => [nameOf(database, key), values[i] as string | null]);
}

export class RedisHistory {
  readonly #registers: readonly string[];
  readonly #fail: (violation: string) => void;
  readonly #transactions: Transaction[] = [];
  /** The longest value read from each list. Every other read must be a prefix of it. */
  readonly #longest = new Map<string, string>();
  /** A register has one client, so the order of recording is the order in which its commands must take effect. */
  readonly #registerHistory = new HistoryRecorder();
  readonly #usedRegisters = new Set<string>();

  constructor(registers: readonly string[], fail: (violation: string) => void) {
    this.#registers = registers;
    this.#fail = fail;
  }

  /** Records consecutive steps of one client. After a WATCH, they must read only the watched key outside blocks. */
  record(calls: readonly StepCall[]): void {
    let follows: Transaction | undefined;
    let watched: Access[] | null = null;
    for (const call of calls) {
      const { step, result, ...timing } = call;
      const first = step.commands[0]!;
      if (first.args[0] === 'WATCH') watched = [];
      if (!isShared(first)) {
        this.#recordOnRegisters(first, call);
        continue;
      }
      const reads = step.commands.flatMap((command, i) => this.#readsOf(command, result?.[i], call.name));
      const writes = step.commands.flatMap((command, i) => writesOf(command, result?.[i], call.name));
      // A block that commits after WATCH has in effect read the watched key again, with the same result.
      if (!step.isBlock) watched?.push(...reads);
      else if (result !== undefined) reads.push(...(watched ?? []));
      const transaction: Transaction = { ...timing, reads, writes, follows };
      this.#transactions.push(transaction);
      if (result !== undefined) follows = transaction;
    }
  }

  #readsOf(command: Command, reply: Resp | undefined, name: string): Access[] {
    return valuesRead(command, reply).map(([key, list]) => {
      if (list === null) return { key, value: null, version: 0 };
      const longest = this.#longest.get(key) ?? '';
      if (list.startsWith(longest)) this.#longest.set(key, list);
      else if (!longest.startsWith(list)) this.#fail(`${name} read ${key} = ${list}, but it also held ${longest}`);
      return { key, value: list.slice(-ELEMENT_BYTES), version: list.length / ELEMENT_BYTES };
    });
  }

  #recordOnRegisters(command: Command, { name: client, outcome, result, error = '' }: StepCall): void {
    if (outcome === 'rejected') return;
    const history = this.#registerHistory;
    const add = (invocation: Invocation, answer: Answer): void => {
      const { key } = invocation;
      if (!this.#usedRegisters.has(key))
        history.ok(history.invoke({ client: 'initially', kind: 'put', key, value: ABSENT }), { kind: 'stored' });
      this.#usedRegisters.add(key);
      if (outcome === 'committed') history.ok(history.invoke(invocation), answer);
      else history.unknown(history.invoke(invocation), error);
    };
    for (const [key, value] of valuesRead(command, result?.[0]))
      add({ client, kind: 'get', key }, { kind: 'found', value: value ?? ABSENT });
    const [verb, written, value = ABSENT] = command.args;
    const keys = verb === 'FLUSHDB' ? this.#registers : verb === 'SET' || verb === 'DEL' ? [written!] : [];
    for (const key of keys) add({ client, kind: 'put', key: nameOf(command.database, key), value }, { kind: 'stored' });
  }

  /** Call once all steps are recorded. */
  check(): void {
    const anomaly = checkSerializable([...this.#transactions, ...this.#elementReads()]);
    if (anomaly !== null) this.#fail(`not strictly serializable: ${anomaly}`);
    const verdict = checkLinearizable(registerModel, this.#registerHistory.operations());
    if (!verdict.ok) this.#fail(verdict.kind === 'violation' ? verdict.violation.message : verdict.message);
  }

  /**
   * A list shows all its earlier versions, so each element counts as a read at an unknown time. That orders the appends
   * without a reply, and exposes one that was rejected, repeated or meant for another database.
   */
  #elementReads(): Transaction[] {
    const anytime = { name: 'a read of the whole list', callMs: 0, returnMs: 0, outcome: 'unknown' } as const;
    return [...this.#longest].flatMap(([key, list]) =>
      Array.from({ length: list.length / ELEMENT_BYTES }, (_, i) => ({
        ...anytime,
        reads: [{ key, value: list.slice(i * ELEMENT_BYTES, (i + 1) * ELEMENT_BYTES), version: i + 1 }],
        writes: [],
      })),
    );
  }
}

/** An increment has no value of its own, so the unique name of its step stands for one. */
function writesOf({ database, args: [verb, key, element] }: Command, reply: Resp | undefined, name: string): Access[] {
  if (verb !== 'APPEND' && verb !== 'INCR') return [];
  const write = { key: nameOf(database, key!), value: element ?? name };
  return [reply === undefined ? write : { ...write, version: Number(reply) / (verb === 'INCR' ? 1 : ELEMENT_BYTES) }];
}
