/** The controller's record of the newest completed backup. Property names are part of the stored format. */

export interface LastBackup {
  /** The Unix time that the backup reflects. */
  readonly createdMs: number;
  readonly keys: number;
  readonly bytes: number;
  /** The newest restore point of a continuous backup. Absent below feature level 2. */
  readonly point?: { readonly createdMs: number; readonly intervalMs: number };
}
