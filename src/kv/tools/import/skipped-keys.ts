/** Counts the keys that an import leaves out, by reason, and keeps the first few of each. */
import { MAX_KEY_BYTES } from '../../api/limits/cluster-limits.ts';

type KeyReason =
  'lease' | 'unsupported_type' | 'value_too_large' | 'key_too_long' | 'field_expiry' | 'kept_changing' | 'diverged';

export interface SkippedGroup {
  readonly reason: KeyReason | 'database_out_of_range';
  /** With `unsupported_type`, as TYPE names it. */
  readonly type?: string | undefined;
  /** With `database_out_of_range`. */
  readonly database?: number;
  keys: number;
  /** The names that they would have had, cut to the longest valid key. */
  readonly examples: Buffer[];
}

const MAX_EXAMPLES = 100;

export class SkippedKeys {
  readonly groups: SkippedGroup[] = [];

  add(reason: KeyReason, name: Buffer, type?: string): null {
    let group = this.groups.find((each) => each.reason === reason && each.type === type);
    if (group === undefined) {
      group = { reason, type, keys: 0, examples: [] };
      this.groups.push(group);
    }
    if (group.keys++ < MAX_EXAMPLES) group.examples.push(Buffer.from(name.subarray(0, MAX_KEY_BYTES)));
    return null;
  }

  addDatabase(database: number, keys: number): void {
    this.groups.push({ reason: 'database_out_of_range', database, keys, examples: [] });
  }
}
