/** A model of the key-value state that predicts and checks the result of each client request. */
import { expect } from 'vitest';
import type { Condition, PutCommand, WriteCommand } from '../../../../../src/kv/api/data/keys.ts';
import type { KvRecord, KvResult, KvStateMachine } from '../../../../../src/kv/storage/store/index.ts';
import { RETRY_PERIOD_MS } from '../../../../../src/kv/storage/store/index.ts';

interface RecordedResult {
  readonly fingerprint: Uint8Array;
  readonly result: KvResult;
  readonly untilMs: number;
}

/** Times are on the replicated clock of the responding shard. */
export class ClientModel {
  readonly #records = new Map<string, KvRecord>();
  /** By key and idempotency key. */
  readonly #results = new Map<string, RecordedResult>();
  readonly #lastRevisions = new Map<string, number>();

  /** Returns the key's record. Expiry is permanent. */
  recordOf(key: Uint8Array, clockMs: number): KvRecord | undefined {
    const record = this.#records.get(textOf(key));
    if (record === undefined || record.expiresMs === 0 || record.expiresMs > clockMs) return record;
    this.#records.delete(textOf(key));
    return undefined;
  }

  /** Checks the result of a write and updates the model. */
  judge(command: WriteCommand, result: KvResult, clockMs: number): void {
    const { key, idempotency } = command;
    if (idempotency !== null) {
      const place = `${textOf(key)} ${idempotency.key}`;
      const first = this.#results.get(place);
      if (first !== undefined && clockMs < first.untilMs) {
        const same = Buffer.compare(first.fingerprint, idempotency.fingerprint) === 0;
        expect(result).toEqual(same ? first.result : { kind: 'conflict' });
        return;
      }
      const untilMs = clockMs + RETRY_PERIOD_MS;
      this.#results.set(place, { fingerprint: idempotency.fingerprint, result, untilMs });
    }
    this.#checkEffect(command, result, clockMs);
  }

  #checkEffect(command: WriteCommand, result: KvResult, clockMs: number): void {
    const { key } = command;
    const old = this.recordOf(key, clockMs);
    const revision = 'revision' in result ? (result.revision ?? 0) : 0;
    const due = expectedResult(command, old, revision);
    expect(result).toEqual(due);
    if (due.kind !== 'stored' && due.kind !== 'deleted') return;
    expect(revision).toBeGreaterThan(this.#lastRevisions.get(textOf(key)) ?? 0);
    this.#lastRevisions.set(textOf(key), revision);
    if (command.kind !== 'put') this.#records.delete(textOf(key));
    else this.#records.set(textOf(key), recordAfter(command, old, revision, clockMs));
  }

  /** Checks a read against the model. */
  checkLookup(machine: KvStateMachine, key: Uint8Array): void {
    const found = machine.lookup(key);
    const is = found.kind === 'found' ? describeRecord(found.record) : found.kind;
    const known = this.recordOf(key, machine.clockMs);
    const due = known === undefined ? 'missing' : describeRecord(known);
    if (is !== due) throw new Error(`key ${JSON.stringify(textOf(key))} is ${is}, but should be ${due}`);
  }
}

/** `revision` is the revision that the write consumed, if any. */
function expectedResult(command: WriteCommand, old: KvRecord | undefined, revision: number): KvResult {
  if (!holds(command.condition, old)) return { kind: 'precondition_failed', revision: old?.revision ?? null };
  if (command.kind === 'put') {
    return { kind: 'stored', created: old === undefined, revision, version: (old?.version ?? 0) + 1 };
  }
  return old === undefined ? { kind: 'missing' } : { kind: 'deleted', revision };
}

function holds(condition: Condition, old: KvRecord | undefined): boolean {
  switch (condition.kind) {
    case 'none':
      return true;
    case 'absent':
      return old === undefined;
    case 'exists':
      return old !== undefined;
    case 'revision':
      return old?.revision === condition.revision;
  }
}

const recordAfter = (
  { value, contentType, ttlMs }: PutCommand,
  old: KvRecord | undefined,
  revision: number,
  clockMs: number,
): KvRecord => ({
  value: Buffer.from(value),
  contentType,
  revision,
  version: (old?.version ?? 0) + 1,
  expiresMs: ttlMs === 0 ? 0 : clockMs + ttlMs,
});

const textOf = (key: Uint8Array): string => Buffer.from(key).toString('latin1');

const describeRecord = ({ value, contentType, revision, version, expiresMs }: KvRecord): string =>
  `'${value}' (${contentType}), revision ${revision}, version ${version}, expires ${expiresMs}`;
