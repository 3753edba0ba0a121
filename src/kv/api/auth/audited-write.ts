/** What the audit log records about a change of a key. It never includes the value. */

export type AuditedOperation = 'put' | 'delete' | 'incr' | 'touch' | 'append' | 'lock' | 'unlock';

export interface AuditedWrite {
  readonly operation: AuditedOperation;
  readonly key: Buffer;
  /** Null if the outcome is unknown. */
  readonly revision: number | null;
}

/** The sender to whom writes are attributed. */
export interface Writer {
  /** The address of the TCP peer. */
  readonly address: string | undefined;
  /** Writes a record to the audit log. `hasAddress` is false if requests from several addresses share the write. */
  auditWrite(write: AuditedWrite, hasAddress?: boolean): void;
}
