/** `quorate backup`: the command group. */
import type { Argv } from 'yargs';
import type { GlobalOptions } from '../../args/options.js';
import { backupCreateCommand } from './create.js';
import { backupListCommand } from './list.js';
import { backupVerifyCommand } from './verify.js';

export const backupCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('backup', 'Create, list and verify backups', (command) =>
    backupVerifyCommand(backupListCommand(backupCreateCommand(command))).demandCommand(
      1,
      'missing subcommand: create, list or verify',
    ),
  );
