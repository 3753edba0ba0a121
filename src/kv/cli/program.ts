/** Builds the yargs parser and runs a command line. Commands import heavy modules lazily, to keep startup fast. */

import yargs, { type Argv } from 'yargs';
import { flagName, quotedVariable, SETTINGS } from '../config/config-settings.ts';
import { readVersion } from '../config/resources/version.ts';
import {
  beforeSeparator,
  checkBooleanFlags,
  checkEncoding,
  checkRepeatedFlags,
  hasHiddenHelpFlag,
  isCompletion,
  joinRepeated,
  markLiterals,
  unmarkArguments,
  withFlagNames,
  withoutMarks,
} from './args/argv.ts';
import { type Command, commandTree, definitionOf, readCommandLine } from './args/command-tree.ts';
import { type GlobalOptions, withGlobalOptions } from './args/options.ts';
import { expandPaths } from './args/paths.ts';
import { correctedLine, unknownCommand, unknownFlag, withOperandHint } from './args/suggestions.ts';
import { rolesCommand } from './commands/access/roles.ts';
import { tokensCommand } from './commands/access/tokens.ts';
import { backupCommand } from './commands/backup/backup.ts';
import { restoreCommand } from './commands/backup/restore.ts';
import { benchCommand } from './commands/bench/bench.ts';
import { certsCommand } from './commands/certs.ts';
import { chaosCommand } from './commands/chaos.ts';
import { compactCommand } from './commands/cluster/compact.ts';
import { eventsCommand } from './commands/cluster/events.ts';
import { mapCommand } from './commands/cluster/map.ts';
import { nodesCommand } from './commands/cluster/nodes.ts';
import { quotaCommand } from './commands/cluster/quota.ts';
import { recoverCommand } from './commands/cluster/recover.ts';
import { settingsCommand } from './commands/cluster/settings.ts';
import { shardsCommand } from './commands/cluster/shards.ts';
import { statusCommand } from './commands/cluster/status.ts';
import { upgradeCommand } from './commands/cluster/upgrade.ts';
import { verifyCommand } from './commands/cluster/verify.ts';
import { devCommand } from './commands/dev.ts';
import { delCommand } from './commands/keys/del.ts';
import { duCommand } from './commands/keys/du.ts';
import { getCommand } from './commands/keys/get.ts';
import { incrCommand } from './commands/keys/incr.ts';
import { leaseCommand } from './commands/keys/lease.ts';
import { listCommand } from './commands/keys/list.ts';
import { locateCommand } from './commands/keys/locate.ts';
import { lockCommand, lockStatusCommand } from './commands/keys/lock.ts';
import { logCommand } from './commands/keys/log.ts';
import { putCommand } from './commands/keys/put.ts';
import { touchCommand } from './commands/keys/touch.ts';
import { txnCommand } from './commands/keys/txn.ts';
import { watchCommand } from './commands/keys/watch.ts';
import { configCommand, nodeCommand, probeCommand } from './commands/node.ts';
import { balanceCommand } from './commands/reshard/balance.ts';
import { moveCommand } from './commands/reshard/move.ts';
import { reshardCommand } from './commands/reshard/reshard.ts';
import { exportCommand } from './commands/transfer/export.ts';
import { importCommand } from './commands/transfer/import.ts';
import { mirrorCommand } from './commands/transfer/mirror.ts';
import { describeError, ExitCode, UsageError, WrongOperand } from './common/errors.ts';
import { info } from './common/output.ts';

const COMMANDS: readonly ((yargs: Argv<GlobalOptions>) => Argv<GlobalOptions>)[] = [
  devCommand,
  nodeCommand,
  configCommand,
  certsCommand,
  probeCommand,
  putCommand,
  getCommand,
  delCommand,
  incrCommand,
  touchCommand,
  listCommand,
  duCommand,
  watchCommand,
  txnCommand,
  logCommand,
  leaseCommand,
  lockCommand,
  lockStatusCommand,
  exportCommand,
  importCommand,
  mirrorCommand,
  benchCommand,
  statusCommand,
  eventsCommand,
  mapCommand,
  locateCommand,
  reshardCommand,
  moveCommand,
  balanceCommand,
  nodesCommand,
  shardsCommand,
  rolesCommand,
  tokensCommand,
  quotaCommand,
  settingsCommand,
  recoverCommand,
  upgradeCommand,
  backupCommand,
  compactCommand,
  verifyCommand,
  restoreCommand,
  chaosCommand,
];

/** Flags that take a list, and so may be given several times. */
const REPEATED: readonly string[] = [
  'weight',
  'hosts',
  'exclude-shard',
  'exclude-node',
  'shard',
  'add',
  'remove',
  'read',
  'readwrite',
  'append',
  'roles',
  ...SETTINGS.filter(({ kind }) => kind === 'list' || kind === 'map').map(({ path }) => flagName(path)),
];
/** For these the last value counts, so that a command line can override a shell alias. */
const OVERRIDABLE: readonly string[] = ['endpoints', 'ca', 'token-file', 'cluster-id', 'output', 'timeout', 'session'];

function withCommands(bare: Argv, env: NodeJS.ProcessEnv): Argv<GlobalOptions> {
  let all = withGlobalOptions(bare.version(readVersion()).help().alias('help', 'h'), env);
  for (const command of COMMANDS) all = command(all);
  return all.completion('completion', 'Print a shell completion script');
}

/** Runs the builder of every command, so it is called only for a line that has or may have a mistake. */
const programTree = (): Command => commandTree((bare) => withCommands(bare, {}));

/** Prefers an unknown word to what yargs reports, which is often only its consequence, such as a missing argument. */
function usageError(args: readonly string[], reported: string): UsageError {
  const program = programTree();
  return new UsageError(
    unknownCommand(program, args) ??
      unknownFlag(program, args) ??
      withOperandHint(program, args, withoutMarks(reported)),
  );
}

function parser(args: readonly string[], env: NodeJS.ProcessEnv): Argv<GlobalOptions> {
  const quoted = quotedVariable(env);
  if (quoted !== null) throw new UsageError(quoted);
  if (hasHiddenHelpFlag(args)) throw usageError(args, 'put keys and values that start with - after --');
  if (!isCompletion(args) && beforeSeparator(args).some((arg) => arg === '--help' || arg === '-h')) {
    // For an unknown command, yargs would print the general help and exit with 0.
    const mistake = unknownCommand(programTree(), args);
    if (mistake !== null) throw new UsageError(mistake);
  }
  if (!isCompletion(args) && beforeSeparator(args).some((arg) => arg.startsWith('--no-'))) {
    // yargs accepts `--no-` before any flag, and would pass `false` to a command that expects a text.
    const { command, flags } = readCommandLine(programTree(), args);
    if (flags.some((flag) => definitionOf(command, flag) === undefined)) throw usageError(args, 'invalid usage');
  }
  const joined = joinRepeated(args, REPEATED);
  const bare: Argv = yargs(markLiterals(joined))
    .scriptName('quorate')
    .usage('Usage: $0 <command> [options]\n\nQuorate is a sharded, strongly consistent key-value store.')
    // Keep arguments verbatim: 0042 is not a number and a.b is not an object path.
    .parserConfiguration({
      'dot-notation': false,
      'parse-numbers': false,
      'parse-positional-numbers': false,
      'duplicate-arguments-array': false,
    })
    .middleware(unmarkArguments)
    .middleware((parsed) => checkEncoding(args, parsed, env))
    .middleware(expandPaths)
    .middleware((parsed) => checkBooleanFlags(args, parsed))
    .middleware((parsed) => checkRepeatedFlags(joined, parsed, OVERRIDABLE))
    // Middleware runs only if no help is shown. yargs still renders the command's help then, and wrapping it is slow.
    .middleware(() => void bare.wrap(null))
    .locale('en')
    .exitProcess(false)
    .wrap(process.stdout.isTTY === true ? Math.min(120, process.stdout.columns) : 100);
  return withCommands(bare, env)
    .demandCommand(1, 'missing command')
    .strict()
    .fail((message, error) => {
      // Handler errors arrive here too. Only errors from yargs itself are usage errors.
      if (error !== undefined && error.name !== 'YError') throw error;
      throw usageError(args, message ?? error?.message ?? 'invalid usage');
    });
}

/** Runs one command line; resolves with the exit code. Never rejects. */
export async function run(args: readonly string[], env: NodeJS.ProcessEnv): Promise<number> {
  try {
    await parser(args, env).parseAsync();
    return ExitCode.Ok;
  } catch (error) {
    if (error instanceof WrongOperand)
      error.message += `; to use it, run: ${correctedLine(programTree(), args, error)}`;
    const { exitCode, line } = describeError(error);
    const help = exitCode === ExitCode.Usage && !line.includes('--help') ? " (see 'quorate --help')" : '';
    info(`quorate: ${exitCode === ExitCode.Usage ? withFlagNames(line, args) : line}${help}`);
    return exitCode;
  }
}
