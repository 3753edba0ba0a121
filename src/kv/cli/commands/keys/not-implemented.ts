/** Placeholders for planned commands. They accept any arguments and exit with 1. */

import type { Argv } from 'yargs';
import type { GlobalOptions } from '../../args/options.js';
import { CliError } from '../../common/errors.js';

const placeholder = (name: string, describe: string) => (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    `${name} [args..]`,
    `${describe} (not implemented yet)`,
    (command) => command.strict(false),
    () => {
      throw new CliError(`${name} is not implemented in this version`);
    },
  );

export const watchCommand = placeholder('watch', 'Watch keys for changes');
export const txnCommand = placeholder('txn', 'Run a transaction from a file');
