/** Explains an unknown command or flag, and suggests the one that was probably meant. */
import { didYouMean, either, MAX_SUGGESTIONS, similar } from '../../api/text/similar.ts';
import { withoutLogin } from '../../api/text/url.ts';
import type { WrongOperand } from '../common/errors.ts';
import { shellWord } from '../common/shell.ts';
import { shorten } from '../render/format.ts';
import { beforeSeparator } from './argv.ts';
import { type Command, definitionOf, readCommandLine } from './command-tree.ts';
import { COMMAND_SYNONYMS, FLAG_SYNONYMS, PHRASES } from './synonyms.ts';

const WORD_WIDTH = 40;

const quoted = (path: string): string => `'${`quorate ${path}`.trim()}'`;
const descendants = ({ subcommands }: Command): Command[] =>
  [...subcommands.values()].flatMap((each) => [each, ...descendants(each)]);

/** Returns the subcommands that `words` may mean, following as many of the words as fit. */
function subcommandsLike({ subcommands }: Command, [word, ...rest]: readonly string[]): Command[] {
  if (word === undefined) return [];
  const known = [word, ...(COMMAND_SYNONYMS.get(word) ?? [])].find((name) => subcommands.has(name));
  const names = known === undefined ? similar(word, [...subcommands.keys()]) : [known];
  const found = names.map((name) => subcommands.get(name)!);
  const deeper = found.flatMap((each) => subcommandsLike(each, rest));
  return deeper.length > 0 ? deeper : found;
}

function commandsLike(program: Command, command: Command, words: readonly string[]): string[] {
  const phrase = [2, 1]
    .map((count) => PHRASES.get([command.path, ...words.slice(0, count)].join(' ').trim()))
    .find(Boolean);
  if (phrase !== undefined) return [phrase];
  // `node list` names a command, but means the group `nodes`.
  const isNode = command.path === 'node';
  const found = subcommandsLike(isNode ? program.subcommands.get('nodes')! : command, words);
  if (found.length > 0 || command !== program) return found.map(({ path }) => path);
  return descendants(program).flatMap(({ path }) => (path.endsWith(` ${words[0]}`) ? [path] : []));
}

/** Returns null unless the line has a word where a command or subcommand belongs, and that word names none. */
export function unknownCommand(program: Command, args: readonly string[]): string | null {
  const { command, operands } = readCommandLine(program, args);
  const words = operands.map((at) => args[at]!);
  if (words[0] === undefined) return null;
  const takesWords = command.subcommands.size === 0;
  if (takesWords && command.path !== 'node') return null;
  const lowerCase = words.map((word) => word.toLowerCase());
  const suggestions = commandsLike(program, command, lowerCase);
  // The word may be a URL with a password.
  const shown = JSON.stringify(shorten(withoutLogin(words[0]), WORD_WIDTH));
  const problem = command === program ? `unknown command ${shown}` : `unknown subcommand ${shown} of ${command.path}`;
  if (suggestions.length > 0) return problem + didYouMean(suggestions.map(quoted));
  if (takesWords) return null;
  // In redis-cli, -h names the host.
  if (args[operands[0]! - 1] === '-h') return `${problem}; -h prints help, and --endpoints names the nodes`;
  return command === program ? problem : `${problem}; expected ${either([...command.subcommands.keys()])}`;
}

function flagHint(program: Command, command: Command, flag: string): string {
  const name = flag.replace(/^--?/, '').replace(/[_.]/g, '-').toLowerCase();
  const synonym = FLAG_SYNONYMS.get(name)?.find((each) => command.flags.has(each.split(' ')[0]!));
  if (synonym !== undefined) return didYouMean([`--${synonym}`]);
  const names = [...command.flags].flatMap(([each, options]) => {
    if (each.length === 1) return [];
    return options.type === 'boolean' && name.startsWith('no') ? [each, `no-${each}`] : [each];
  });
  const found = similar(name, names);
  if (found.length > 0) return didYouMean(found.map((each) => `--${each}`));
  const prefix = `${command.path} --`;
  const foreign = [...PHRASES.keys()].flatMap((phrase) =>
    phrase.startsWith(prefix) ? phrase.slice(prefix.length) : [],
  );
  const [meant] = similar(name, foreign);
  if (meant !== undefined) return didYouMean([quoted(PHRASES.get(prefix + meant)!)]);
  if (!flag.startsWith('--')) return '; put keys and values that start with - after --';
  const owners = descendants(program).filter(({ flags }) => flags.has(name));
  const isRare = owners.length > 0 && owners.length <= MAX_SUGGESTIONS;
  return isRare ? `; it belongs to ${either(owners.map(({ path }) => quoted(path)))}` : '';
}

/** Returns null unless the line has a flag that its command lacks, or has it too early. Never quotes the flag's value. */
export function unknownFlag(program: Command, args: readonly string[]): string | null {
  const { command, flags, misplaced } = readCommandLine(program, args);
  const flag = flags.find((each) => definitionOf(command, each) === undefined);
  if (flag === undefined) return misplaced === null ? null : `put ${misplaced} after the command`;
  // What looks like a flag may be a secret value, such as a PEM key.
  if (command.path === 'put' && !/^(?:--[a-z][\w.-]*|-\w)$/i.test(flag))
    return 'an argument is no flag of put; put keys and values that start with - after --';
  const owner = command === program || !flag.startsWith('--') ? '' : ` of ${command.path}`;
  return `unknown flag ${JSON.stringify(shorten(flag, WORD_WIDTH))}${owner}${flagHint(program, command, flag)}`;
}

/**
 * Rewords the error for a surplus operand that is probably a TTL, as in `lease grant 60` or `put k v EX 60`, or else a
 * part of a value, which must not be quoted.
 */
export function withOperandHint(program: Command, args: readonly string[], message: string): string {
  const isTtl = /^Unknown arguments?: ([EP]X, )?\d+(ms|[smhd])?$/i.test(message);
  const { flags, path } = readCommandLine(program, args).command;
  if (isTtl && flags.has('ttl')) return message + didYouMean(['--ttl DURATION']);
  const quotesValue = path === 'put' && message.startsWith('Unknown argument');
  return quotesValue ? 'too many arguments; put a value with spaces in quotes' : message;
}

/** Returns the line to run instead. It keeps every flag: without `--prefix` or `--endpoints`, it could do harm. */
export function correctedLine(program: Command, args: readonly string[], error: WrongOperand): string {
  const { given, replacement, moreFlags } = error;
  // yargs also accepts an operand as a flag, such as `--target=DIR`.
  const [at = args.findLastIndex((arg) => arg === given || arg.endsWith(`=${given}`))] = readCommandLine(
    program,
    args,
  ).operands;
  const corrected = args.map((arg, i) => (i === at ? arg.slice(0, -given.length) + replacement : arg));
  corrected.splice(beforeSeparator(args).length, 0, ...moreFlags);
  return ['quorate', ...corrected.map(shellWord)].join(' ');
}
