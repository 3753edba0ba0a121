/** `quorate backup`: the command group. */
import type { Argv } from 'yargs';
import type { GlobalOptions } from '../../args/options.js';
import { backupCreateCommand } from './create.js';
import { backupListCommand } from './list.js';
import { backupLogCommand } from './log.js';
import { backupTakeOverCommand } from './take-over.js';
import { backupVerifyCommand } from './verify.js';

export const backupCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('backup', 'Create, list and verify backups', (command) =>
    backupTakeOverCommand(
      backupVerifyCommand(backupLogCommand(backupListCommand(backupCreateCommand(command)))),
    ).demandCommand(1, 'missing subcommand: create, list, log, verify or take-over'),
  );
