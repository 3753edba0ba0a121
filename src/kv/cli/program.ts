/**
 * All commands under one parser. Command modules are small and load what they need when they run, so that `quorate put`
 * does not pay for `quorate dev`.
 */

import { readFileSync } from 'node:fs';
import yargs, { type Argv } from 'yargs';
import {
  checkBooleanFlags,
  checkShortFlags,
  joinRepeated,
  markLiterals,
  unmarkArguments,
  withoutMarks,
} from './args/argv.js';
import { type GlobalOptions, withGlobalOptions } from './args/options.js';
import { mapCommand } from './commands/cluster/map.js';
import { nodesCommand } from './commands/cluster/nodes.js';
import { settingsCommand } from './commands/cluster/settings.js';
import { shardsCommand } from './commands/cluster/shards.js';
import { statusCommand } from './commands/cluster/status.js';
import { verifyCommand } from './commands/cluster/verify.js';
import { devCommand } from './commands/dev.js';
import { delCommand } from './commands/keys/del.js';
import { getCommand } from './commands/keys/get.js';
import { listCommand } from './commands/keys/list.js';
import { locateCommand } from './commands/keys/locate.js';
import { txnCommand, watchCommand } from './commands/keys/not-implemented.js';
import { putCommand } from './commands/keys/put.js';
import { configCommand, nodeCommand } from './commands/node.js';
import { balanceCommand } from './commands/reshard/balance.js';
import { moveCommand } from './commands/reshard/move.js';
import { reshardCommand } from './commands/reshard/reshard.js';
import { describeError, ExitCode, UsageError } from './common/errors.js';
import { info } from './common/output.js';

const COMMANDS: readonly ((yargs: Argv<GlobalOptions>) => Argv<GlobalOptions>)[] = [
  devCommand,
  nodeCommand,
  configCommand,
  putCommand,
  getCommand,
  delCommand,
  listCommand,
  watchCommand,
  txnCommand,
  statusCommand,
  mapCommand,
  locateCommand,
  reshardCommand,
  moveCommand,
  balanceCommand,
  nodesCommand,
  shardsCommand,
  settingsCommand,
  verifyCommand,
];

/** Flags that may be given several times. */
const REPEATED: readonly string[] = ['weight', 'exclude-shard', 'exclude-node', 'shard'];

function version(): string {
  const file = new URL('../../../package.json', import.meta.url);
  const { version: text } = JSON.parse(readFileSync(file, 'utf8')) as { version: string };
  return text;
}

function parser(args: readonly string[], env: NodeJS.ProcessEnv): Argv<GlobalOptions> {
  checkShortFlags(args);
  const bare = yargs(markLiterals(joinRepeated(args, REPEATED)))
    .scriptName('quorate')
    .usage('$0 <command>\n\nA sharded key-value store that does not lose data.')
    // Keys and values are taken as they are typed: no number is parsed out of 0042, no object out of a.b.
    .parserConfiguration({
      'dot-notation': false,
      'parse-numbers': false,
      'parse-positional-numbers': false,
      'duplicate-arguments-array': false,
    })
    .middleware(unmarkArguments)
    .middleware((parsed) => checkBooleanFlags(args, parsed))
    .locale('en')
    .exitProcess(false)
    .version(version())
    .help()
    .alias('help', 'h')
    .wrap(process.stdout.isTTY === true ? Math.min(120, process.stdout.columns) : 100);
  let all = withGlobalOptions(bare, env);
  for (const command of COMMANDS) all = command(all);
  return all
    .completion('completion', 'print a script for the shell: quorate completion >> ~/.bashrc')
    .demandCommand(1, 'name a command')
    .strict()
    .fail((message, error) => {
      // A handler's own error comes through here too; only what yargs itself found is wrong usage.
      if (error !== undefined && error.name !== 'YError') throw error;
      throw new UsageError(withoutMarks(message ?? error?.message ?? 'wrong usage'));
    });
}

/** Runs one command line; resolves with the exit code. Never rejects. */
export async function run(args: readonly string[], env: NodeJS.ProcessEnv): Promise<number> {
  try {
    await parser(args, env).parseAsync();
    return ExitCode.Ok;
  } catch (error) {
    const { exitCode, line } = describeError(error);
    const help = exitCode === ExitCode.Usage && !line.includes('--help') ? " (see 'quorate --help')" : '';
    info(`quorate: ${line}${help}`);
    return exitCode;
  }
}
