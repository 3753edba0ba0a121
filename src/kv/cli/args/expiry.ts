/** The flags that set a key's expiry. */
import type { ExpiryOptions } from '../../client/index.ts';
import { UsageError } from '../common/errors.ts';
import { valueOption } from './options.ts';
import { parseDuration } from './values.ts';

export const EXPIRES_AT_OPTION = {
  ...valueOption('Instead of --ttl: Unix milliseconds, or a date such as 2030-01-31T12:00:00Z'),
  conflicts: 'ttl',
} as const;

/** Without a zone, the time would depend on the machine that runs the command. */
const DATE = /^(\d{4}-\d\d-\d\d)T\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:\d\d)$/;

function parseTime(text: string): number {
  // A shorter number lies in January 1970. It was meant as a duration, and the write would delete the key.
  if (/^[1-9][0-9]{9,14}$/.test(text)) return Number(text);
  const day = DATE.exec(text)?.[1];
  // `Date` would turn 30 February into a day in March.
  if (day !== undefined && new Date(day).toJSON()?.startsWith(day) && Date.parse(text) > 0) return Date.parse(text);
  throw new UsageError(
    `--expires-at: invalid time ${JSON.stringify(text)} (examples: 1896091200000, 2030-01-31T12:00:00Z); for a duration, use --ttl`,
  );
}

/** @param words what `--ttl` accepts besides a duration */
export function parseExpiry(
  { ttl, expiresAt }: { readonly ttl: string | undefined; readonly expiresAt: string | undefined },
  ...words: string[]
): ExpiryOptions {
  if (ttl !== undefined && !words.includes(ttl)) parseDuration('--ttl', ttl);
  return { ttl, expiresAt: expiresAt === undefined ? undefined : parseTime(expiresAt) };
}
