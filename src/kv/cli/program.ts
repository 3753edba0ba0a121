/** Builds the yargs parser and runs a command line. Commands import heavy modules lazily, to keep startup fast. */

import yargs, { type Argv } from 'yargs';
import { flagName, SETTINGS } from '../config/config-settings.js';
import { readVersion } from '../config/resources/version.js';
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
} from './args/argv.js';
import { type Command, commandTree, definitionOf, readCommandLine } from './args/command-tree.js';
import { type GlobalOptions, withGlobalOptions } from './args/options.js';
import { expandPaths } from './args/paths.js';
import { correctedLine, unknownCommand, unknownFlag, withOperandHint } from './args/suggestions.js';
import { rolesCommand } from './commands/access/roles.js';
import { tokensCommand } from './commands/access/tokens.js';
import { backupCommand } from './commands/backup/backup.js';
import { restoreCommand } from './commands/backup/restore.js';
import { benchCommand } from './commands/bench/bench.js';
import { certsCommand } from './commands/certs.js';
import { chaosCommand } from './commands/chaos.js';
import { compactCommand } from './commands/cluster/compact.js';
import { eventsCommand } from './commands/cluster/events.js';
import { mapCommand } from './commands/cluster/map.js';
import { nodesCommand } from './commands/cluster/nodes.js';
import { recoverCommand } from './commands/cluster/recover.js';
import { settingsCommand } from './commands/cluster/settings.js';
import { shardsCommand } from './commands/cluster/shards.js';
import { statusCommand } from './commands/cluster/status.js';
import { upgradeCommand } from './commands/cluster/upgrade.js';
import { verifyCommand } from './commands/cluster/verify.js';
import { devCommand } from './commands/dev.js';
import { delCommand } from './commands/keys/del.js';
import { getCommand } from './commands/keys/get.js';
import { incrCommand } from './commands/keys/incr.js';
import { leaseCommand } from './commands/keys/lease.js';
import { listCommand } from './commands/keys/list.js';
import { locateCommand } from './commands/keys/locate.js';
import { lockCommand, lockStatusCommand } from './commands/keys/lock.js';
import { logCommand } from './commands/keys/log.js';
import { putCommand } from './commands/keys/put.js';
import { touchCommand } from './commands/keys/touch.js';
import { txnCommand } from './commands/keys/txn.js';
import { watchCommand } from './commands/keys/watch.js';
import { configCommand, nodeCommand, probeCommand } from './commands/node.js';
import { balanceCommand } from './commands/reshard/balance.js';
import { moveCommand } from './commands/reshard/move.js';
import { reshardCommand } from './commands/reshard/reshard.js';
import { exportCommand } from './commands/transfer/export.js';
import { importCommand } from './commands/transfer/import.js';
import { mirrorCommand } from './commands/transfer/mirror.js';
import { describeError, ExitCode, UsageError, WrongOperand } from './common/errors.js';
import { info } from './common/output.js';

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
