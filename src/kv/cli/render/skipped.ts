/** Reports the keys that an import has left out. */
import { MAX_KEY_BYTES } from '../../api/limits/cluster-limits.ts';
import { REDIS_DATABASES } from '../../api/redis/redis-keys.ts';
import type { SkippedGroup } from '../../tools/import/skipped-keys.ts';
import { keyFields, plural, printable } from './format.ts';

const EXAMPLES_SHOWN = 10;

function detailOf({ reason, type, database }: SkippedGroup, valueBytes: number): string {
  return {
    lease: 'without its lease, the key would never expire',
    unsupported_type: `the type ${type} is not supported`,
    value_too_large: `the value is too large: limits.value_bytes is ${valueBytes}`,
    key_too_long: `the key is too long: the limit is ${MAX_KEY_BYTES} bytes, including any prefix`,
    field_expiry: 'the hash has fields with their own expiry',
    kept_changing: 'the type changed during every attempt to read it',
    diverged: 'the cluster has other entries in a log of that name, and never uses a position twice',
    database_out_of_range: `database ${database} is above ${REDIS_DATABASES - 1}`,
  }[reason];
}

function linesOf(heading: string, { keys, examples }: SkippedGroup): string[] {
  const shown = examples.slice(0, EXAMPLES_SHOWN);
  return [
    `skipped ${plural(keys, 'key')}${heading}`,
    ...shown.map((key) => `  ${printable(key)}`),
    ...(shown.length > 0 && keys > shown.length ? [`  and ${keys - shown.length} more`] : []),
  ];
}

/** Returns the fields for JSON output, and the lines of text. Keys with a lease get a warning instead, as in `export`. */
export function skippedReport(groups: readonly SkippedGroup[], valueBytes: number) {
  const fields = {
    skipped: groups.reduce((sum, { keys }) => sum + keys, 0),
    skipped_by_reason: groups.map(({ examples, ...group }) => ({
      ...group,
      detail: detailOf({ ...group, examples }, valueBytes),
      examples: examples.map(keyFields),
    })),
  };
  const leased = groups.find(({ reason }) => reason === 'lease');
  const lines = groups.flatMap((group) => (group === leased ? [] : linesOf(`: ${detailOf(group, valueBytes)}`, group)));
  return { fields, lines, warning: leased === undefined ? null : linesOf(' with a lease', leased).join('\n') };
}
