/**
 * Prepares raw arguments for yargs, which would otherwise misread some keys and values and still exit with 0.
 *
 * yargs drops positionals after `--`, reads `-` as an empty string and treats a trailing `help` as `--help`. Such
 * literals are prefixed with NUL, which no real argument can contain, and a middleware removes the prefix.
 */
import { UsageError } from '../common/errors.ts';

const MARK = '\0';
/** Commands whose positionals are keys and values. */
const KEY_COMMANDS: ReadonlySet<string> = new Set([
  'put',
  'get',
  'del',
  'list',
  'locate',
  'incr',
  'touch',
  'watch',
  'lock',
]);

/** Positionals and flags to which `--enc` applies, in the commands that have it. */
const KEY_ARGUMENTS: ReadonlySet<string> = new Set([
  'key',
  'prefix',
  'start',
  'end',
  'name',
  'read',
  'readwrite',
  'append',
]);

export const beforeSeparator = (args: readonly string[]) =>
  args.includes('--') ? args.slice(0, args.indexOf('--')) : args;

/** Whether the shell completion script made this call. */
export const isCompletion = (args: readonly string[]): boolean => args[0] === '--get-yargs-completions';

/** Removes the first `--` and marks every literal argument. */
export function markLiterals(args: readonly string[]): string[] {
  // During completion `--` is a partly typed flag, not a separator.
  if (isCompletion(args)) return [...args];
  const flags = beforeSeparator(args);
  const literals = args.slice(flags.length + 1);
  const command = flags.findIndex((arg) => KEY_COMMANDS.has(arg));
  const isLiteral = (arg: string, at: number): boolean =>
    arg === '-' || (arg === 'help' && command >= 0 && at > command);
  return [...flags.map((arg, at) => (isLiteral(arg, at) ? MARK + arg : arg)), ...literals.map((arg) => MARK + arg)];
}

export const withoutMarks = (text: string): string => text.replaceAll(MARK, '');

const unmarked = (value: unknown): unknown => {
  if (typeof value === 'string') return withoutMarks(value);
  return Array.isArray(value) ? value.map(unmarked) : value;
};

/** yargs middleware that removes the marks in place. */
export function unmarkArguments(args: Record<string, unknown>): void {
  for (const [name, value] of Object.entries(args)) args[name] = unmarked(value);
}

/** Joins the values of repeated `flags` with commas. As configured, yargs would keep only the last one. */
export function joinRepeated(args: readonly string[], flags: readonly string[]): string[] {
  const joined: string[] = [];
  const positions = new Map<string, number>();
  for (let i = 0; i < args.length; i++) {
    const arg = args[i]!;
    if (arg === '--') return [...joined, ...args.slice(i)];
    const flag = flags.find((name) => arg === `--${name}` || arg.startsWith(`--${name}=`));
    const equals = arg.indexOf('=');
    const value = equals < 0 ? args[i + 1] : arg.slice(equals + 1);
    if (flag === undefined || value === undefined || (equals < 0 && value.startsWith('-'))) {
      joined.push(arg);
      continue;
    }
    if (equals < 0) i++;
    const position = positions.get(flag);
    if (position === undefined) positions.set(flag, joined.push(`--${flag}=${value}`) - 1);
    else joined[position] = `${joined[position]},${value}`;
  }
  return joined;
}

/** Rejects a second value for a flag, which would silently replace the first. `overridable` flags are exempt. */
export function checkRepeatedFlags(
  args: readonly string[],
  parsed: Readonly<Record<string, unknown>>,
  overridable: readonly string[],
): void {
  const names = beforeSeparator(args).flatMap((arg) => /^--([^=]+)/.exec(arg)?.[1] ?? []);
  const repeated = names.find(
    (name, i) => names.indexOf(name) < i && typeof parsed[name] === 'string' && !overridable.includes(name),
  );
  if (repeated !== undefined) throw new UsageError(`--${repeated}: can be given only once`);
}

/** A field at the start of a validation message, such as `max_pause_ms:`, `weights.s1:` or `ttl must`. */
const FIELD = /(?<=^|; )([a-z][\w-]*?)(_ms)?(?:[.[][^\s:]*)?(?=:| (?:must|requires) )/gi;

/** Replaces the API fields in a server's validation message with the flags or `name=value` arguments that set them. */
export function withFlagNames(message: string, args: readonly string[]): string {
  const flags = beforeSeparator(args).flatMap((arg) => /^--[a-z-]+|^[a-z]+-[a-z-]+(?==)/.exec(arg)?.[0] ?? []);
  return message.replaceAll(FIELD, (text, field: string, unit: string | undefined) => {
    const name = field.toLowerCase().replaceAll('_', '-');
    // Names differ only in their endings, as in `exclude_shards` and `--exclude-shard`.
    const flag = flags.find((each) => {
      const bare = each.replace(/^--/, '');
      return name === `${bare}s` || `${name}-`.startsWith(`${bare}-`) || bare.startsWith(`${name}-`);
    });
    return flag === undefined ? text : flag + (unit === undefined ? '' : ' (in ms)');
  });
}

/** Rejects `--dry-run=1` and `--dry-run=yes`. yargs reads anything but `true` as false, which would start the plan. */
export function checkBooleanFlags(args: readonly string[], parsed: Readonly<Record<string, unknown>>): void {
  for (const arg of beforeSeparator(args)) {
    const [, name = '', value] = /^--([^=]+)=(.*)$/s.exec(arg) ?? [];
    if (value === undefined || value === 'true' || value === 'false' || typeof parsed[name] !== 'boolean') continue;
    throw new UsageError(`--${name}: must be true or false, not ${JSON.stringify(value)}`);
  }
}

/**
 * Rejects U+FFFD in arguments and in Quorate's variables. Node substitutes it for invalid UTF-8, so `caf\xe8` and
 * `caf\xe9` would become the same key, name or path.
 */
export function checkEncoding(
  args: readonly string[],
  parsed: Readonly<Record<string, unknown>>,
  env: NodeJS.ProcessEnv,
): void {
  const variables = Object.entries(env).filter(([name]) => name.startsWith('QUORATE_'));
  const [name] = [...variables, ...Object.entries(parsed)].find(([, value]) => String(value).includes('\ufffd')) ?? [];
  if (name === undefined || name === '$0') return;
  const isFlag = beforeSeparator(args).some((arg) => arg.split('=')[0] === `--${name}`);
  const subject = name === '_' ? 'an argument' : `${isFlag ? '--' : ''}${name}`;
  const keyHint = KEY_ARGUMENTS.has(name) && 'enc' in parsed ? '; pass it as base64url with --enc b64url' : '';
  const hint = name === 'value' ? '; omit VALUE and pass it on stdin' : keyHint;
  throw new UsageError(`${subject}: contains invalid UTF-8 or U+FFFD${hint}`);
}

/** Detects values such as `-hello`. yargs would find `-h` in them, print help and exit with 0 without writing. */
export const hasHiddenHelpFlag = (args: readonly string[]): boolean =>
  beforeSeparator(args).some((arg) => /^-(?!-).*h/s.test(arg) && !/^-[hlo]+$/.test(arg));
