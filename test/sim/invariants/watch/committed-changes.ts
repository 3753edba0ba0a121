/**
 * Checks that a watcher's events equal the committed changes of each key. The changes are taken from the record rows
 * that replicas write, so they do not depend on the change history under test.
 */

import { decodeRecord, revisionOf } from '../../../../src/kv/api/format/record-codec.ts';
import { MAX_KEY_BYTES } from '../../../../src/kv/api/limits/cluster-limits.ts';
import { TAG_AT } from '../../../../src/kv/storage/store/format/command-fields.ts';
import { Table } from '../../../../src/kv/storage/store/format/key-layout.ts';
import { type KvRecord, KvStateMachine } from '../../../../src/kv/storage/store/index.ts';
import { page } from '../../../../src/kv/storage/store/migration/page-command.ts';
import { txnFinish } from '../../../../src/kv/storage/store/txn/participant-commands.ts';
import { AppliedState } from '../../../../src/raft/runtime/apply/applied-state.ts';
import type { ReceivedEvent } from '../../../support/watch-events.ts';
import { beforeCall, withSpies } from '../../common/spy.ts';

export interface Change {
  /** The number of earlier changes to all keys. */
  readonly sequence: number;
  /** For a removal, the revision of the removed record. */
  readonly revision: number;
  /** Null for a removal. */
  readonly value: Buffer | null;
  /** Identifies the `txn_finish` that made the change, if any. It was then committed earlier, on another shard. */
  readonly finish: number | null;
}

/** Called once for each change. The record is null for a removal. */
type ChangeListener = (key: string, record: KvRecord | null) => void;

export class CommittedChanges {
  readonly byKey = new Map<string, Change[]>();
  count = 0;
  readonly #onChange: ChangeListener;

  constructor(onChange: ChangeListener = () => {}) {
    this.#onChange = onChange;
  }

  /** Every replica reports each change. Returns true for the first report, which is in the order of the key's changes. */
  record(key: string, revision: number, value: Buffer | null, finish: number | null = null): boolean {
    const changes = this.byKey.get(key) ?? [];
    this.byKey.set(key, changes);
    const last = changes.at(-1);
    const isNew =
      value === null ? last?.revision === revision && last.value !== null : revision > (last?.revision ?? 0);
    if (isNew) changes.push({ sequence: this.count++, revision, value, finish });
    return isNew;
  }

  during(run: () => Promise<void>): Promise<void> {
    let migrating = false;
    let finish: number | null = null;
    const machines = new WeakMap<object, KvStateMachine>();
    const isChange = (row: Uint8Array): boolean => row[0] === Table.Record && !migrating;
    const record = (row: Uint8Array, revision: number, written: KvRecord | null): void => {
      const key = Buffer.from(row).toString('utf8', 1);
      if (this.record(key, revision, written?.value ?? null, finish)) this.#onChange(key, written);
    };
    return withSpies(run, [
      beforeCall(KvStateMachine.prototype, 'open', function (_, rows) {
        machines.set(rows, this);
      }),
      beforeCall(KvStateMachine.prototype, 'apply', ({ data }) => {
        finish = data[TAG_AT] === txnFinish.tag ? this.count : null;
        migrating = data[TAG_AT] === page.tag;
      }),
      beforeCall(AppliedState.prototype, 'put', (row, bytes) => {
        if (!isChange(row)) return;
        const written = decodeRecord(bytes as Buffer);
        record(row, written.revision, written);
      }),
      beforeCall(AppliedState.prototype, 'delete', function (row) {
        if (isChange(row) && !machines.get(this)?.unowned.marked.hasRow(Buffer.from(row)))
          record(row, revisionOf(this.peek(row)!), null);
      }),
    ]);
  }
}

/** An absent change or event stands for a key that does not exist. */
function isSame(change: Change | undefined, event: ReceivedEvent | undefined): boolean {
  if (change?.value == null) return event?.event !== 'put';
  if (event?.event !== 'put' || event.revision !== `${change.revision}`) return false;
  return event.value_omitted ? change.value.length > 4_096 : event.value === change.value.toString(event.encoding);
}

/** Follows one watch, across reconnections, from a start that lies between its request and `synced`. */
export class WatchChecker {
  readonly #committed: CommittedChanges;
  readonly #isWatched: (key: string) => boolean;
  readonly #requestedAt: number;
  #syncedAt: number | null = null;
  readonly #initial: Map<string, ReceivedEvent> | null;
  /** For each key, the numbers of its changes that the watcher may have passed, given its events so far. */
  readonly #candidates = new Map<string, number[]>();

  constructor(committed: CommittedChanges, isWatched: (key: string) => boolean, initial: boolean) {
    this.#committed = committed;
    // Backups include the reserved keys of leases and locks, but no watch does.
    this.#isWatched = (key) => key.length <= MAX_KEY_BYTES && isWatched(key);
    this.#requestedAt = committed.count;
    this.#initial = initial ? new Map() : null;
  }

  /** Returns the violation, or null. */
  receive(event: ReceivedEvent): string | null {
    const { key } = event;
    if (key !== undefined && !this.#isWatched(key)) return `received the unwatched key ${key}`;
    if (this.#syncedAt === null) return this.#receiveInitial(event);
    if (key === undefined) return event.event === 'reset' ? 'received reset after synced' : null;
    const changes = this.#committed.byKey.get(key) ?? [];
    const before = this.#candidatesOf(key);
    const after = before.filter((at) => at < changes.length && isSame(changes[at], event)).map((at) => at + 1);
    this.#candidates.set(key, after);
    if (after.length > 0) return null;
    const expected = before.map((at) => describe(changes[at])).join(' or ');
    return `received ${event.event} ${event.revision} of ${key}, expected ${expected}`;
  }

  /** Describes what the watcher has yet to receive, or returns null if it is up to date. */
  missing(): string | null {
    if (this.#syncedAt === null) return 'synced';
    const key = this.#findKey((candidates, changes) => !candidates.includes(changes));
    return key === undefined ? null : `changes of ${key}`;
  }

  #receiveInitial(event: ReceivedEvent): string | null {
    if (event.key !== undefined) {
      if (this.#initial?.has(event.key) !== false) return `received an unexpected event of ${event.key} before synced`;
      this.#initial.set(event.key, event);
    }
    if (event.event === 'reset') this.#initial?.clear();
    if (event.event !== 'synced') return null;
    this.#syncedAt = this.#committed.count;
    const key = this.#findKey((candidates) => candidates.length === 0);
    return key === undefined ? null : `the initial state of ${key} was not current during the request`;
  }

  #findKey(test: (candidates: number[], changes: number) => boolean): string | undefined {
    for (const [key, { length }] of this.#committed.byKey)
      if (this.#isWatched(key) && test(this.#candidatesOf(key), length)) return key;
    return undefined;
  }

  #candidatesOf(key: string): number[] {
    const known = this.#candidates.get(key);
    if (known !== undefined) return known;
    const changes = this.#committed.byKey.get(key) ?? [];
    const countBefore = (limit: number): number => changes.filter(({ sequence }) => sequence < limit).length;
    const first = countBefore(this.#requestedAt);
    const starts = Array.from({ length: countBefore(this.#syncedAt!) - first + 1 }, (_, i) => first + i);
    return starts.filter((at) => this.#initial === null || isSame(changes[at - 1], this.#initial.get(key)));
  }
}

const describe = (change: Change | undefined): string =>
  change === undefined ? 'nothing' : `${change.value === null ? 'the removal of' : 'put'} ${change.revision}`;
