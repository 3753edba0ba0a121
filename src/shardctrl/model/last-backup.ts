/** The controller's record of the newest completed backup. Property names are part of the stored format. */

export interface LastBackup {
  /** The Unix time that the backup reflects, or 0 if there is no backup. */
  readonly createdMs: number;
  readonly keys: number;
  readonly bytes: number;
  /** The newest restore point of a continuous backup. Absent below feature level 2. */
  readonly point?: { readonly createdMs: number; readonly intervalMs: number };
  /** The Unix time at which restore points were last found corrupt. Absent below feature level 3. */
  readonly corruption?: { readonly foundMs: number; readonly isHealed: boolean };
  /** The newest receipt of each target, least recently used first. Absent below feature level 3. */
  readonly receipts?: readonly { readonly id: string; readonly order: number }[];
}
