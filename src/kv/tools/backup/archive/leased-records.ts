/** Finds the records that a restore leaves out. See "Authority" in docs/design/backup.md. */
import { isReserved, Reserved, reservedKindOf } from '../../../api/data/reserved-keys.ts';
import { keyOfPageRecord, kindOfPageRecord, PageKind, rowOfPageRecord } from '../../../api/format/page-codec.ts';
import { leaseOf } from '../../../api/format/record-codec.ts';

const SAMPLE_KEYS = 100;

/** True for the validated record of a lease, of a lock's queue, or of a key with a lease, which includes a held lock. */
export const dependsOnLease = (record: Buffer): boolean =>
  kindOfPageRecord(record) === PageKind.Key &&
  (isReserved(keyOfPageRecord(record)) || leaseOf(rowOfPageRecord(record)) !== undefined);

/** Counts the records that depend on a lease. */
export class LeasedRecords {
  records = 0;
  leases = 0;
  /** Users' keys and locks. */
  keys = 0;
  readonly sample: Buffer[] = [];

  observe(record: Buffer): void {
    if (!dependsOnLease(record)) return;
    const key = keyOfPageRecord(record);
    this.records++;
    if (reservedKindOf(key) === Reserved.Lease) this.leases++;
    if (!isReserved(key) && this.keys++ < SAMPLE_KEYS) this.sample.push(Buffer.from(key));
  }
}
