/** Argument parsing for the developer scripts, such as `npm run sim`. */
import yargs, { type InferredOptionTypes, type Options } from 'yargs';
import { hideBin } from 'yargs/helpers';

/** `names` labels the positional arguments; omit it if the script takes none. */
export interface Program {
  /** The name of an npm script, optionally followed by a subcommand, or the path of an executable. */
  readonly script: string;
  readonly about: string;
  readonly names?: string;
  readonly examples?: Readonly<Record<string, string>>;
}

type Flags<O extends Readonly<Record<string, Options>>> = InferredOptionTypes<O> & {
  readonly names: readonly string[];
};

/** Parses `process.argv`. Exits after `--help`, or with code 2 and a one-line message on a usage error. */
export function readFlags<O extends Readonly<Record<string, Options>>>(program: Program, options: O): Flags<O> {
  const { script, about, names, examples = {} } = program;
  const [command, ...subcommand] = script.split(' ');
  const parsed = yargs(hideBin(process.argv))
    .scriptName(script.includes('/') ? script : ['npm run', command, '--', ...subcommand].join(' '))
    .usage(`$0${names === undefined ? '' : ` [${names}…]`} [options]\n\n${about}`)
    .parserConfiguration({ 'duplicate-arguments-array': false, 'parse-positional-numbers': false })
    .locale('en')
    .version(false)
    .alias('help', 'h')
    .wrap(120)
    .example(Object.entries(examples).map(([flags, does]) => [`$0 ${flags}`, does]))
    .options(named(options))
    .strictOptions()
    .check(({ _: words }) => {
      if (names === undefined && words.length > 0) throw new Error(`${words[0]}: takes options only`);
      return true;
    })
    .fail((message, error) => {
      console.error(`${script}: ${message ?? error.message}; see --help`);
      process.exit(2);
    })
    .parseSync();
  return { ...parsed, names: parsed._.map(String) } as unknown as Flags<O>;
}

/** Prefixes parse errors with the option's name. */
function named(options: Readonly<Record<string, Options>>): Record<string, Options> {
  return Object.fromEntries(
    Object.entries(options).map(([name, { coerce, ...option }]) => {
      if (coerce === undefined) return [name, option];
      const read = (text: unknown): unknown => {
        try {
          return text === undefined ? undefined : coerce(text);
        } catch (error) {
          throw new Error(`--${name}: ${(error as Error).message}`);
        }
      };
      return [name, { ...option, coerce: read }];
    }),
  );
}

/** Declares an option whose value is parsed by `coerce`, which throws on invalid input. */
export const valued = <T>(describe: string, coerce: (text: string) => T) =>
  ({ type: 'string', requiresArg: true, describe, coerce }) as const;

export function wholeNumber(text: string, least: number): number {
  if (!/^[0-9]{1,15}$/.test(text) || Number(text) < least)
    throw new Error(`${text} is not a whole number from ${least}`);
  return Number(text);
}

export const whole = (describe: string, least = 1) => valued(describe, (text) => wholeNumber(text, least));

/** A number from 0 to 1. */
export const share = (describe: string) =>
  valued(describe, (text) => {
    if (!/^(0|1|0?\.[0-9]{1,6})$/.test(text)) throw new Error(`${text} is not a number from 0 to 1, like 0.5`);
    return Number(text);
  });

/** Share I of N, for dividing work among parallel jobs. N is limited so that no share is empty. */
export const jobShare = (describe: string) =>
  valued(describe, (text) => {
    const [index = 0, count = 0] = /^\d+\/\d+$/.test(text) ? text.split('/').map(Number) : [];
    if (index < 1 || index > count || count > 64) throw new Error(`${text} is not I/N with 1 <= I <= N <= 64`);
    return { index, count };
  });

/** A comma-separated subset of `choices`, all by default. It is returned in the order of `choices`. */
export const someOf = <const T extends string>(describe: string, choices: readonly T[]) => ({
  ...valued(describe, (text) => {
    const names = text.split(',');
    const unknown = names.find((name) => !choices.includes(name as T));
    if (unknown !== undefined) throw new Error(`${unknown} is not one of ${choices.join(', ')}`);
    return choices.filter((choice) => names.includes(choice));
  }),
  default: choices.join(),
});
