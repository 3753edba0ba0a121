/** Commands of the contract that this version does not carry out. They say so; they never half work. */

import type { Argv } from 'yargs';
import type { GlobalOptions } from '../../args/options.js';
import { CliError } from '../../common/errors.js';

/** Takes any arguments: none of them is wrong yet. */
const placeholder = (name: string, describe: string) => (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    `${name} [args..]`,
    `${describe} (not implemented yet)`,
    (command) => command.strict(false),
    () => {
      throw new CliError(`${name} is not implemented in this version`);
    },
  );

export const watchCommand = placeholder('watch', 'follow changes of keys');
export const txnCommand = placeholder('txn', 'an atomic transaction from a file');
