/** Checks that a backup shows all keys as of one instant while it was taken, with whole transactions. */
import type { KvRecord } from '../../../../src/kv/storage/store/index.ts';
import type { Change, CommittedChanges } from '../watch/committed-changes.ts';

export interface TakenBackup {
  readonly records: ReadonlyMap<string, KvRecord>;
  /** The numbers of committed changes when the backup began and ended. */
  readonly from: number;
  readonly to: number;
}

/** Transfers keep the sum of each bank's accounts at zero. A busy key and its receipts add up to zero too. */
const BANK = /^(moving-)?(bank|busy-key)[^/]*/;

export function bankViolation({ records }: TakenBackup): string | null {
  const totals = new Map<string, number>();
  for (const [key, { value }] of records) {
    const bank = BANK.exec(key)?.[0];
    if (bank !== undefined) totals.set(bank, (totals.get(bank) ?? 0) + Number(String(value)));
  }
  const wrong = [...totals].find(([, total]) => total !== 0);
  return wrong === undefined ? null : `the accounts of ${wrong[0]} add up to ${wrong[1]}, not 0`;
}

const isSame = (change: Change | undefined, record: KvRecord | undefined): boolean =>
  change?.value == null
    ? record === undefined
    : record?.revision === change.revision && record.value.equals(change.value);

/** Call it once all transactions have finished, because a backup may be ahead of a participant by one commit. */
export function instantViolation({ records, from, to }: TakenBackup, { byKey }: CommittedChanges): string | null {
  let instants = Array.from({ length: to - from + 1 }, (_, i) => from + i);
  for (const key of new Set([...byKey.keys(), ...records.keys()])) {
    const changes = byKey.get(key) ?? [];
    const record = records.get(key);
    instants = instants.filter((instant) => {
      const last = changes.findLastIndex(({ sequence }) => sequence < instant);
      if (isSame(changes[last], record)) return true;
      // A shared commit can write a key several times, and the backup must then have the last of these writes.
      const finish = changes[last + 1]?.finish ?? null;
      const ahead = finish === null ? undefined : changes.findLast((change) => change.finish === finish);
      return ahead !== undefined && isSame(ahead, record);
    });
    if (instants.length === 0)
      return `${key} at revision ${record?.revision ?? 'none'} was not current with the other keys`;
  }
  return null;
}
