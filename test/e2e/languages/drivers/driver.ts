/** Runs the commands of the scenarios with the TypeScript client. See ../driver-process.ts for the protocol. */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { LeaseLost, LockLost, LockTimeout, OutcomeUnknown, QuorateClient } from '../../../../src/kv/client/index.ts';

// biome-ignore lint/suspicious/noExplicitAny: commands are untyped JSON, and each target has other methods
type Any = any;

const { endpoints, tokenFile, caFile, timeoutMs } = JSON.parse(process.argv[2]!);
const client = new QuorateClient({
  endpoints,
  timeoutMs,
  direct: false,
  followRestore: false,
  ...(tokenFile && { token: () => readFileSync(tokenFile, 'utf8'), ca: () => readFileSync(caFile) }),
});

const bytes = (text: string | undefined): Any => (text === undefined ? undefined : Buffer.from(text, 'latin1'));
const text = (data: Buffer | null | undefined) => data?.toString('latin1') ?? null;
const pairs = (items: Any[]) => items.map(({ key, value }) => [text(key), text(value)]);
const defined = (fields: object): Any => Object.fromEntries(Object.entries(fields).filter(([, v]) => v !== undefined));
const rangeOf = (step: Any) =>
  defined({ ...step, op: undefined, prefix: bytes(step.prefix), start: bytes(step.start), end: bytes(step.end) });
const optionsOf = ({ ttlMs, min, max, ifMatch, ifNoneMatch, idempotencyKey }: Any) =>
  defined({ ttlMs, min, max, ifMatch, ifNoneMatch, idempotencyKey });

function errorOf(error: Any) {
  if (error instanceof OutcomeUnknown) return { error: 'outcome_unknown', idempotencyKey: error.idempotencyKey };
  if (error instanceof LockLost || error instanceof LeaseLost) return { error: 'lost' };
  return { error: error instanceof LockTimeout ? 'lock_held' : (error.code ?? error.message) };
}

function resultOf(op: string, result: Any) {
  if (op === 'get') return text(result?.value);
  if (op === 'incr' || op === 'append') return Number(result.position ?? result.value);
  return result !== null;
}

/** Calls the method of an operation on the client, a view or either kind of transaction. */
function call(target: Any, step: Any) {
  const { op, key, value, by, ttlMs } = step;
  if (op === 'append' && target === client) return client.log(bytes(key)).append(bytes(value));
  const options = Object.keys(optionsOf(step)).length > 0 ? [optionsOf(step)] : [];
  const rest = { get: [], delete: options, incr: [by, ...options], touch: [`${ttlMs}ms`] }[op as 'get'];
  return target[op](bytes(key), ...(rest ?? [bytes(value), ...options]));
}

async function run(target: Any, step: Any): Promise<unknown> {
  if (step.op === 'count') return target.count(rangeOf(step));
  if (step.op === 'list') return pairs(await Array.fromAsync(await target.list(rangeOf(step))));
  if (step.op === 'add') {
    const stored = await target.get(bytes(step.key));
    return target.put(bytes(step.key), String(Number(stored?.value ?? 0) + step.by));
  }
  if (step.op === 'claim') {
    const isFree = (await target.count({ prefix: bytes(step.prefix) })) < step.max;
    if (isFree) target.put(bytes(step.key), '1');
    return isFree;
  }
  if (step.op === 'fail') throw new Error('failed');
  const result = await call(target, step);
  return result === undefined ? null : resultOf(step.op, result);
}

async function runAll(target: Any, steps: Any[]) {
  const results = [];
  for (const step of steps) results.push((await run(target, step)) ?? null);
  return results;
}

const COMMANDS: Record<string, (command: Any, emit: (event: unknown) => void, signal: AbortSignal) => unknown> = {
  steps: ({ steps }) => runAll(client, steps),
  transact: ({ steps }) => client.transact((tx) => runAll(tx, steps)),
  view: ({ prefix, write, steps }) =>
    client.view({ prefix }, async (view) => run(client, write).then(() => runAll(view, steps))),
  deletePrefix: ({ prefix }) => client.deletePrefix(prefix),
  trim: ({ log, before }) => client.log(log).trim(before),
  async batch({ steps }) {
    const ops = steps.map((step: Any) => defined({ ...step, key: bytes(step.key), value: bytes(step.value) }));
    return (await client.batch(ops)).map((each: Any, i: number) =>
      each.status === 'fulfilled' ? resultOf(steps[i].op, each.value) : { error: errorOf(each.reason).error },
    );
  },
  async txn({ absent, empty, steps, otherwise }) {
    const txn = client.txn().ifAbsent(absent).ifEmpty({ prefix: empty });
    for (const step of steps) call(txn, step);
    txn.else((branch) => otherwise.reduce(call, branch));
    const { succeeded, results } = await txn.commit();
    return [succeeded, ...results.map((each, i) => resultOf((succeeded ? steps : otherwise)[i].op, each))];
  },
  async watch({ prefix, initial, cursor }, emit, signal) {
    for await (const event of client.watch({ prefix, initial, cursor, signal }) as AsyncIterable<Any>)
      if (event.type !== 'put' || event.value !== null)
        emit([event.type, text(event.key) ?? '', text(event.value) ?? '', event.cursor]);
  },
  async snapshots({ prefix }, emit, signal) {
    for await (const state of client.snapshots({ prefix, signal })) emit(pairs([...state.values()]));
  },
  async observe({ name }, emit, signal) {
    for await (const leader of client.election(name).observe({ signal })) emit(leader ?? '');
  },
  async lease({ key, ttlMs }, emit, signal) {
    await using lease = await client.lease({ ttlMs });
    await client.put(key, 'leased', { lease });
    emit('put');
    await once(AbortSignal.any([signal, lease.signal]), 'abort');
    lease.signal.throwIfAborted();
  },
  async campaign({ name, holder, ttlMs, waitMs }, emit, signal) {
    await using lock = await client.election(bytes(name)).campaign(holder, { ttlMs, waitMs, signal });
    emit(Number(lock.token));
    await once(AbortSignal.any([signal, lock.signal]), 'abort');
    emit(Date.now());
    lock.signal.throwIfAborted();
  },
  async read({ log, after, follow }, emit, signal) {
    for await (const { position, value } of client.log(log).read({ after, follow, signal }))
      emit([Number(position), text(value)]);
  },
  consume: ({ log, follow }, _, signal) =>
    client.log(log).consume('c', ({ value }, tx) => runAll(tx, JSON.parse(String(value))), { follow, signal }),
};

const running = new Map<number, AbortController>();
for await (const line of createInterface(process.stdin)) {
  const command = JSON.parse(line);
  const reply = (fields: object): void => console.log(JSON.stringify({ id: command.id, ...fields }));
  if (command.command === 'cancel') {
    running.get(command.id)!.abort();
    continue;
  }
  const { signal } = running.getOrInsert(command.id, new AbortController());
  Promise.try(COMMANDS[command.command]!, command, (event) => reply({ event }), signal).then(
    (result) => reply({ result: result ?? null }),
    (error) => reply(signal.aborted ? { result: null } : errorOf(error)),
  );
}
process.exit();
