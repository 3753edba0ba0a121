/**
 * Arguments that stand for themselves: those behind `--`, a lone `-`, and `help` as a key or a value. yargs keeps what follows `--`
 * from a command's positionals, reads a lone `-` as the empty text, and takes a last `help` for a wish to be helped; each would store another
 * value than the one that was typed, or none, and end with 0. So each is marked before yargs sees it, which then takes it for a word like any
 * other, and the mark is taken off before a command does. The mark is the one character that no argument of a process can hold.
 */
import { UsageError } from '../common/errors.js';
import { shorten } from '../render/format.js';

const MARK = '\0';
/** As yargs' completion script asks. */
const COMPLETIONS = '--get-yargs-completions';
/** Commands whose words are keys and values. */
const KEY_COMMANDS: ReadonlySet<string> = new Set(['put', 'get', 'del', 'list', 'locate']);

const beforeSeparator = (args: readonly string[]) => (args.includes('--') ? args.slice(0, args.indexOf('--')) : args);

/** The same arguments without the first `--`, with every one that is literal marked. */
export function markLiterals(args: readonly string[]): string[] {
  // The shell asks what may stand where a half-typed `--` is: that is no end of flags.
  if (args[0] === COMPLETIONS) return [...args];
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

/** In place, as yargs wants it of a middleware: under every name that an argument goes by. */
export function unmarkArguments(args: Record<string, unknown>): void {
  for (const [name, value] of Object.entries(args)) args[name] = unmarked(value);
}

const QUOTED_ARGUMENT_WIDTH = 40;

/**
 * The same arguments with the values of a flag that is given several times joined by commas: yargs, which is told to take
 * everything as it is typed, would keep the last one only.
 */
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

/**
 * Refuses `--dry-run=1` and `--dry-run=yes`: yargs takes anything but `true` for false there, and what was only to be shown would
 * begin. `parsed`: what yargs has made of `args`.
 */
export function checkBooleanFlags(args: readonly string[], parsed: Readonly<Record<string, unknown>>): void {
  for (const arg of beforeSeparator(args)) {
    const [, name = '', value] = /^--([^=]+)=(.*)$/s.exec(arg) ?? [];
    if (value === undefined || value === 'true' || value === 'false' || typeof parsed[name] !== 'boolean') continue;
    throw new UsageError(`--${name}: is given without a value, or with true or false, not ${JSON.stringify(value)}`);
  }
}

/**
 * Refuses `-hello` and `- the end`: to yargs they are flags of one letter each, `-h` among them. It would show help and end with 0, and what was
 * to be stored would not be.
 */
export function checkShortFlags(args: readonly string[]): void {
  for (const arg of beforeSeparator(args)) {
    if (!/^-(?!-).*h/s.test(arg) || /^-[hlo]+$/.test(arg)) continue;
    throw new UsageError(
      `${JSON.stringify(shorten(arg, QUOTED_ARGUMENT_WIDTH))} is no flag; a key or value that begins with - goes behind --`,
    );
  }
}
