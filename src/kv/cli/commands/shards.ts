import type { Argv } from 'yargs';
import type { GlobalOptions } from '../args/values.js';
import { shardsMembersCommand } from './cluster/shards.js';
import { shardsTransferLeaderCommand } from './shards-transfer-leader.js';

export const shardsCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('shards', 'members and leaders of shards', (command) =>
    shardsTransferLeaderCommand(shardsMembersCommand(command)).demandCommand(
      1,
      'name what to do: members or transfer-leader',
    ),
  );
