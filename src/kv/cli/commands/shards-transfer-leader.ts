import type { Argv } from 'yargs';
import type { GlobalOptions } from '../args/values.js';
import { UsageError, withHints } from '../common/errors.js';
import { print } from '../common/output.js';
import { withClient } from './with-client.js';

export const shardsTransferLeaderCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'transfer-leader <shard>',
    'give the leadership of a shard to another member',
    (command) =>
      command
        .positional('shard', { type: 'string', demandOption: true, describe: 'like s1' })
        .option('to', { type: 'string', requiresArg: true, demandOption: true, describe: 'the member, like n2' })
        .example('$0 shards transfer-leader s1 --to n2', 'n2 leads s1'),
    async (args) => {
      const { shard, to } = args;
      // For a node this and somebody who is no member are both an invalid argument; only about the second is there something to do.
      if (!/^s[1-9][0-9]{0,8}$/.test(shard)) {
        throw new UsageError(`shard: must be a name like s1, not ${JSON.stringify(shard)}`);
      }
      const hints = {
        conflict: `'quorate shards members ${shard}' shows what is in progress`,
        invalid_argument: `'quorate shards members ${shard}' shows who could lead`,
      };
      const view = await withClient(args, (client) => withHints(hints, () => client.transferLeader(shard, to)));
      await print(args.output, view, (colors) => `${view.id}  leader ${colors.bold(view.leader)}  term ${view.term}`);
    },
  );
