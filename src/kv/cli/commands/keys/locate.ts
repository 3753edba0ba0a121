import type { Argv } from 'yargs';
import { ENC_OPTION, type GlobalOptions, parseKey } from '../../args/values.js';
import { print } from '../../common/output.js';
import { encodedBytes, printable } from '../../render/format.js';
import { withClient } from '../with-client.js';

export const locateCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'locate <key>',
    'where a key lives',
    (command) =>
      command
        .positional('key', { type: 'string', demandOption: true, describe: 'the key; it need not exist' })
        .option('enc', ENC_OPTION),
    async (args) => {
      const key = parseKey(args.key, args.enc);
      const location = await withClient(args, (client) => client.locate(key));
      const { text, encoding } = encodedBytes(key);
      await print(args.output, { key: text, key_encoding: encoding, ...location }, (colors) => {
        const leader = location.leader ?? colors.red('none');
        const members = location.members.join(', ');
        return `${printable(key)}  slot ${location.slot}  shard ${location.shard}  leader ${leader}  members ${members}  epoch ${location.epoch}`;
      });
    },
  );
