/** Checks a cluster's final state against a recorded history, for lost writes and linearizability. */

import type { HistoryRecorder, Operation } from '../../../src/kv/chaos/checker/history.ts';
import { checkLinearizable } from '../../../src/kv/chaos/checker/linearizability.ts';
import { registerModel } from '../../../src/kv/chaos/checker/register-model.ts';
import { accessOf } from '../../../src/kv/chaos/support/raw-http.ts';
import { QuorateClient } from '../../../src/kv/client/index.ts';
import { runOnEach } from './load.ts';

export interface LastSeen {
  readonly revision: number;
  readonly value: string;
}

/** The final value of each key, or null if it does not exist. */
export type FinalState = ReadonlyMap<string, LastSeen | null>;

export async function listedKeys(client: QuorateClient, prefix: string): Promise<string[]> {
  const keys: string[] = [];
  for await (const { key } of client.list({ prefix, pageSize: 1_000, keysOnly: true })) keys.push(String(key));
  return keys;
}

const isWrite = (op: Operation): boolean => op.kind === 'put' || op.kind === 'delete';

/** Describes each key whose final state contradicts its acknowledged writes. */
function missingWrites(operations: readonly Operation[], finals: FinalState): readonly string[] {
  const byKey = new Map<string, Operation[]>();
  for (const op of operations.filter(isWrite)) {
    const writes = byKey.get(op.key) ?? [];
    if (writes.push(op) === 1) byKey.set(op.key, writes);
  }
  const missing: string[] = [];
  for (const [key, seen] of finals) {
    const problem = problemOf(byKey.get(key) ?? [], seen);
    if (problem !== null) missing.push(`${key}: ${problem}`);
  }
  return missing;
}

function problemOf(writes: readonly Operation[], seen: LastSeen | null): string | null {
  let last: { readonly op: Operation; readonly revision: number } | null = null;
  for (const op of writes) {
    const { outcome } = op;
    const revision = outcome.kind === 'stored' || outcome.kind === 'deleted' ? (outcome.revision ?? 0) : 0;
    if (revision > (last?.revision ?? 0)) last = { op, revision };
  }
  const lastWrite = last === null ? 'nothing' : `${last.op.kind} ${last.op.value ?? ''} at revision ${last.revision}`;
  if (seen === null) {
    if (last === null || last.op.kind === 'delete') return null;
    const perhaps = writes.some((op) => op.kind === 'delete' && op.outcome.kind === 'unknown');
    return perhaps ? null : `acknowledged ${lastWrite}, but the key is gone`;
  }
  const source = writes.find((op) => op.kind === 'put' && op.value === seen.value);
  if (source === undefined) return `holds ${seen.value}, which was never written`;
  if (source.outcome.kind === 'failed') return `holds ${seen.value} from a rejected write (${source.outcome.reason})`;
  if (seen.revision < (last?.revision ?? 0)) return `acknowledged ${lastWrite}, but it is at revision ${seen.revision}`;
  if (seen.revision === last?.revision && last.op.value !== seen.value)
    return `acknowledged ${lastWrite}, but holds ${seen.value}`;
  return null;
}

export interface Verdict {
  readonly missing: readonly string[];
  /** `linearizable`, or a description of the violation. */
  readonly history: string;
}

export const CONSISTENT: Verdict = { missing: [], history: 'linearizable' };

function check(history: HistoryRecorder, finals: FinalState): Verdict {
  const operations = history.operations();
  const result = checkLinearizable(registerModel, operations);
  const summary = result.ok ? 'linearizable' : result.kind === 'violation' ? result.violation.message : result.message;
  return { missing: missingWrites(operations, finals), history: summary };
}

/** Reads every key and checks the history. Stop the load first. */
export async function checkByReads(
  endpoints: readonly string[],
  keys: readonly string[],
  history: HistoryRecorder,
): Promise<Verdict> {
  const client = new QuorateClient({ endpoints, ...accessOf(endpoints[0]!), timeoutMs: 20_000 });
  const answers = await runOnEach('get', client, keys, history).finally(() => client.close());
  const seen = answers.map((each) => (each.kind === 'found' ? { revision: each.revision!, value: each.value } : null));
  return check(history, new Map(keys.map((key, i) => [key, seen[i] ?? null])));
}

/** Like `checkByReads`, using one list for large key sets. Also returns the listed keys. */
export async function checkByList(
  endpoints: readonly string[],
  prefix: string,
  history: HistoryRecorder,
): Promise<Verdict & { readonly keys: readonly string[] }> {
  const client = new QuorateClient({ endpoints, ...accessOf(endpoints[0]!), timeoutMs: 20_000 });
  const finals = new Map<string, LastSeen | null>();
  for (const { key } of history.operations()) finals.set(key, null);
  const keys: string[] = [];
  try {
    for await (const { key, value, revision } of client.list({ prefix, pageSize: 1_000 })) {
      keys.push(String(key));
      finals.set(String(key), { revision: Number(revision), value: String(value) });
    }
  } finally {
    client.close();
  }
  return { ...check(history, finals), keys };
}
