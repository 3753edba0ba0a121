/** Describes the commands and their flags, and locates them in a command line that yargs may have rejected. */
import type { Argv, Options } from 'yargs';

export interface Command {
  /** The words that name it, such as `backup create`. Empty for the program itself. */
  readonly path: string;
  /** By name, without dashes. Includes aliases, inherited flags, and positionals, which yargs also accepts as flags. */
  readonly flags: ReadonlyMap<string, Options>;
  readonly subcommands: ReadonlyMap<string, Command>;
}

type Builder = (yargs: Argv) => unknown;

/** yargs has no public interface that lists definitions, so this runs the builders on a recorder of their calls. */
export function commandTree(build: Builder, path = '', inherited: Command['flags'] = new Map()): Command {
  const flags = new Map([...inherited].filter(([, { global }]) => global !== false));
  const builders = new Map<string, Builder>();
  const option = (name: string, options: Options): void => {
    for (const each of [name, options.alias ?? []].flat()) flags.set(each, options);
  };
  const recorded: Readonly<Record<PropertyKey, (...args: never[]) => void>> = {
    option,
    positional: option,
    options(all: Record<string, Options>) {
      for (const [name, options] of Object.entries(all)) option(name, options);
    },
    command: (usage: string | string[], _: string, builder: Builder) =>
      builders.set([usage].flat()[0]!.split(' ')[0]!, builder),
    completion: (name: string) => builders.set(name, () => undefined),
    help: () => option('help', { type: 'boolean' }),
    version: () => option('version', { type: 'boolean' }),
    alias: (name: string, alias: string) => option(alias, flags.get(name)!),
  };
  const recorder: Argv = new Proxy({} as Argv, {
    get:
      (_, method) =>
      (...args: never[]) => {
        recorded[method]?.(...args);
        return recorder;
      },
  });
  build(recorder);
  const subcommands = [...builders].map(
    ([name, builder]) => [name, commandTree(builder, `${path} ${name}`.trim(), flags)] as const,
  );
  return { path, flags, subcommands: new Map(subcommands) };
}

/** Returns the definition of a flag such as `--dry-run`, `--dryRun`, `--no-wait` or `-l`. */
export function definitionOf({ flags }: Command, flag: string): Options | undefined {
  if (!flag.startsWith('--')) {
    // Short flags can be joined, as in `-lo json`.
    const letters = [...flag.slice(1)];
    return letters.every((letter) => flags.has(letter)) ? flags.get(letters.at(-1)!) : undefined;
  }
  const name = flag.slice(2).replace(/(?<=[a-z])[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
  const negated = flags.get(name.replace(/^no-/, ''));
  return flags.get(name) ?? (negated?.type === 'string' ? undefined : negated);
}

export interface CommandLine {
  /** The innermost command that the line names correctly. */
  readonly command: Command;
  /** Without their values. */
  readonly flags: readonly string[];
  /** A command's flag right before its name, which yargs then takes for the flag's value. */
  readonly misplaced: string | null;
  /** The indexes of the arguments that are neither a flag, nor its value, nor part of the command's name. */
  readonly operands: readonly number[];
}

/** A negative number is a value. */
const isFlag = (arg: string): boolean => /^-(?![\d.]+$)./s.test(arg);

export function readCommandLine(program: Command, args: readonly string[]): CommandLine {
  let command = program;
  const flags: string[] = [];
  const operands: number[] = [];
  let misplaced: string | null = null;
  for (let at = 0; at < args.length; at++) {
    const arg = args[at]!;
    if (arg === '--') return { command, flags, misplaced, operands: [...operands, ...[...args.keys()].slice(at + 1)] };
    if (isFlag(arg)) {
      flags.push(arg.split('=')[0]!);
      const next = args[at + 1];
      if (arg.includes('=') || next === undefined || isFlag(next)) continue;
      const definition = definitionOf(command, arg);
      if (definition === undefined && command.subcommands.has(next)) misplaced ??= arg;
      else if (definition?.type !== 'boolean' || next === 'true' || next === 'false') at++;
    } else if (operands.length === 0 && command.subcommands.has(arg)) {
      command = command.subcommands.get(arg)!;
    } else {
      operands.push(at);
    }
  }
  return { command, flags, misplaced, operands };
}
