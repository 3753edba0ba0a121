/** `quorate backup`: the command group. */
import type { Argv } from 'yargs';
import type { GlobalOptions } from '../../args/options.js';
import { backupCreateCommand } from './create.js';
import { backupListCommand } from './list.js';
import { backupTakeOverCommand } from './take-over.js';
import { backupVerifyCommand } from './verify.js';

export const backupCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('backup', 'Create, list and verify backups', (command) =>
    backupTakeOverCommand(backupVerifyCommand(backupListCommand(backupCreateCommand(command)))).demandCommand(
      1,
      'missing subcommand: create, list, verify or take-over',
    ),
  );
