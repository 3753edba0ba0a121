/** `quorate locate`: shows the slot, shard and nodes of a key. */
import type { Argv } from 'yargs';
import { ENC_OPTION, type GlobalOptions } from '../../args/options.ts';
import { parseKey } from '../../args/values.ts';
import { print } from '../../common/output.ts';
import { keyFields, printable } from '../../render/format.ts';
import { withClient } from '../with-client.ts';

export const locateCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'locate <key>',
    'Show the slot, shard and nodes of a key',
    (command) =>
      command
        .positional('key', { type: 'string', demandOption: true, describe: 'Key to locate (need not exist)' })
        .option('enc', ENC_OPTION),
    async (args) => {
      const key = parseKey(args.key, args.enc);
      const location = await withClient(args, (client) => client.admin.locate(key));
      await print(args.output, { ...keyFields(key), ...location }, (colors) => {
        const leader = location.leader ?? colors.red('none');
        const members = location.members.join(', ');
        const { slot, shard, epoch } = location;
        return `${printable(key)}  slot ${slot}  shard ${shard}  leader ${leader}  members ${members}  epoch ${epoch}`;
      });
    },
  );
