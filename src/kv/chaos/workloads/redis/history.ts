/** Translates the replies of the Redis workload for the checkers. See `pipelines.ts` for the kinds of keys. */
import { type Answer, HistoryRecorder, type Invocation } from '../../checker/history.ts';
import { checkLinearizable } from '../../checker/linearizability.ts';
import { registerModel } from '../../checker/register-model.ts';
import { type Access, checkSerializable, type Transaction } from '../../checker/serializability.ts';
import { type Call, type CheckEnvironment, evidenceOf } from '../calls.ts';
import { isShared, type ListTail, nameOf, type Reply, restoreList, type StepCall } from './calls.ts';
import { type Command, ELEMENT_BYTES } from './pipelines.ts';

interface LoggedTransaction extends Transaction {
  readonly call: Call;
}

/** What the earlier steps of a pipeline mean for the next one. */
interface Pipeline {
  readonly number: number;
  follows?: Transaction;
  /** The reads since WATCH. */
  watched?: Access[];
}

/** A violation on a register is shown with this many of the latest operations on it. */
const REGISTER_EVIDENCE_CALLS = 4;
/** FLUSHDB does not report which keys existed, as the model's delete must. So a deletion is recorded as a put of this. */
const ABSENT = 'absent';

/** Returns the keys of a GET or MGET with their values, and nothing for other commands or without a reply. */
function valuesRead<Value>(
  { database, args: [verb, ...keys] }: Command,
  reply: Reply | undefined,
): [string, Value | null][] {
  if (reply === undefined || (verb !== 'GET' && verb !== 'MGET')) return [];
  const values = (verb === 'GET' ? [reply] : reply) as (Value | null)[];
  return keys.map((key, i) => [nameOf(database, key), values[i] as Value | null]);
}

export class RedisHistory {
  readonly #registers: readonly string[];
  readonly #env: Pick<CheckEnvironment, 'fail'>;
  readonly #transactions: LoggedTransaction[] = [];
  readonly #elementReads: LoggedTransaction[] = [];
  /** By client, its current pipeline. */
  readonly #pipelines = new Map<string, Pipeline>();
  /** The longest value read from each list. Every other read must be a prefix of it. */
  readonly #longest = new Map<string, { readonly list: string; readonly call: Call }>();
  /** A register has one client, so the order of recording is the order in which its commands must take effect. */
  readonly #registerHistory = new HistoryRecorder();
  readonly #usedRegisters = new Set<string>();
  /** By the id of an operation in the register history. */
  readonly #registerCalls = new Map<number, Call>();

  constructor(registers: readonly string[], env: Pick<CheckEnvironment, 'fail'>) {
    this.#registers = registers;
    this.#env = env;
  }

  /** Records a step. After a WATCH, its pipeline must read only the watched key outside blocks. */
  record(call: StepCall): void {
    const { name, client, callMs, returnMs, outcome, result, input } = call;
    const { step } = input;
    if (this.#pipelines.get(client)?.number !== input.pipeline) this.#pipelines.set(client, { number: input.pipeline });
    const pipeline = this.#pipelines.get(client)!;
    const first = step.commands[0]!;
    if (first.args[0] === 'WATCH') pipeline.watched = [];
    if (!isShared(first)) {
      this.#recordOnRegisters(first, call);
      return;
    }
    const reads = step.commands.flatMap((command, i) => this.#readsOf(command, result?.[i], call));
    const writes = step.commands.flatMap((command, i) => writesOf(command, result?.[i], name));
    // A block that commits after WATCH has in effect read the watched key again, with the same result.
    if (!step.isBlock) pipeline.watched?.push(...reads);
    else if (result !== undefined) reads.push(...(pipeline.watched ?? []));
    const transaction = { call, name, callMs, returnMs, outcome, reads, writes, follows: pipeline.follows };
    this.#transactions.push(transaction);
    if (result !== undefined) pipeline.follows = transaction;
  }

  #readsOf(command: Command, reply: Reply | undefined, call: Call): Access[] {
    return valuesRead<string | ListTail>(command, reply).map(([key, logged]) => {
      if (logged === null) return { key, value: null, version: 0 };
      const earlier = this.#longest.get(key);
      const longest = earlier?.list ?? '';
      const list = restoreList(logged, longest);
      if (list.length > longest.length && list.startsWith(longest)) this.#extend(key, longest, list, call);
      else if (!longest.startsWith(list))
        this.#env.fail(
          `${call.name} read ${key} = ${list}, but it also held ${longest}`,
          evidenceOf([earlier?.call, call]),
        );
      return { key, value: list.slice(-ELEMENT_BYTES), version: list.length / ELEMENT_BYTES };
    });
  }

  /**
   * A list shows all its earlier versions, so each element counts as a read at an unknown time. That orders the appends
   * without a reply, and exposes one that was rejected, repeated or meant for another database.
   */
  #extend(key: string, longest: string, list: string, call: Call): void {
    this.#longest.set(key, { list, call });
    const anytime = { call, name: 'a read of the whole list', callMs: 0, returnMs: 0, outcome: 'unknown' } as const;
    for (
      let version = Math.floor(longest.length / ELEMENT_BYTES) + 1;
      version * ELEMENT_BYTES <= list.length;
      version++
    ) {
      const value = list.slice((version - 1) * ELEMENT_BYTES, version * ELEMENT_BYTES);
      this.#elementReads.push({ ...anytime, reads: [{ key, value, version }], writes: [] });
    }
  }

  #recordOnRegisters(command: Command, call: StepCall): void {
    const { name: client, outcome, result, error = '' } = call;
    if (outcome === 'rejected') return;
    const history = this.#registerHistory;
    const add = (invocation: Invocation, answer: Answer): void => {
      const { key } = invocation;
      if (!this.#usedRegisters.has(key))
        history.ok(history.invoke({ client: 'initially', kind: 'put', key, value: ABSENT }), { kind: 'stored' });
      this.#usedRegisters.add(key);
      const id = history.invoke(invocation);
      this.#registerCalls.set(id, call);
      if (outcome === 'committed') history.ok(id, answer);
      else history.unknown(id, error);
    };
    for (const [key, value] of valuesRead<string>(command, result?.[0]))
      add({ client, kind: 'get', key }, { kind: 'found', value: value ?? ABSENT });
    const [verb, written, value = ABSENT] = command.args;
    const keys = verb === 'FLUSHDB' ? this.#registers : verb === 'SET' || verb === 'DEL' ? [written!] : [];
    for (const key of keys) add({ client, kind: 'put', key: nameOf(command.database, key), value }, { kind: 'stored' });
  }

  /** Call once all steps are recorded. */
  check(): void {
    const anomaly = checkSerializable([...this.#transactions, ...this.#elementReads]);
    if (anomaly !== null)
      this.#env.fail(
        `not strictly serializable: ${anomaly.message}`,
        evidenceOf(anomaly.transactions.map(({ call }) => call)),
      );
    const operations = this.#registerHistory.operations();
    const verdict = checkLinearizable(registerModel, operations);
    if (verdict.ok) return;
    const { message, prefix } =
      verdict.kind === 'violation'
        ? verdict.violation
        : { message: verdict.message, prefix: operations.filter(({ key }) => key === verdict.tooLarge[0]) };
    this.#env.fail(
      message,
      evidenceOf(prefix.slice(-REGISTER_EVIDENCE_CALLS).map(({ id }) => this.#registerCalls.get(id))),
    );
  }
}

/** An increment has no value of its own, so the unique name of its step stands for one. */
function writesOf({ database, args: [verb, key, element] }: Command, reply: Reply | undefined, name: string): Access[] {
  if (verb !== 'APPEND' && verb !== 'INCR') return [];
  const write = { key: nameOf(database, key!), value: element ?? name };
  return [reply === undefined ? write : { ...write, version: Number(reply) / (verb === 'INCR' ? 1 : ELEMENT_BYTES) }];
}
