/** `quorate backup`: the command group. */
import type { Argv } from 'yargs';
import type { GlobalOptions } from '../../args/options.ts';
import { backupCreateCommand } from './create.ts';
import { backupListCommand } from './list.ts';
import { backupLogCommand } from './log.ts';
import { backupTakeOverCommand } from './take-over.ts';
import { backupVerifyCommand } from './verify.ts';

export const backupCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('backup', 'Create, list and verify backups', (command) =>
    backupTakeOverCommand(
      backupVerifyCommand(backupLogCommand(backupListCommand(backupCreateCommand(command)))),
    ).demandCommand(1, 'missing subcommand: create, list, log, verify or take-over'),
  );
