/** `quorate export`: writes keys to stdout as JSON lines. */
import type { Argv } from 'yargs';
import { ENC_OPTION, type GlobalOptions } from '../../args/options.js';
import { parseKey } from '../../args/values.js';
import { write } from '../../common/output.js';
import { itemFields } from '../../render/format.js';
import { withClient } from '../with-client.js';

const PAGE_SIZE = 1_000;

export const exportCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'export [prefix]',
    'Write keys to stdout as JSON lines',
    (command) =>
      command
        .positional('prefix', { type: 'string', describe: 'Export only keys with this prefix' })
        .option('enc', ENC_OPTION),
    async (args) => {
      const prefix = parseKey(args.prefix ?? '', args.enc);
      const { isCheckpointKey } = await import('../../../tools/mirror/checkpoint.js');
      await withClient(args, async (client) => {
        for await (const page of client.listPages({ prefix, limit: PAGE_SIZE })) {
          const items = page.filter(({ key }) => !isCheckpointKey(key));
          await write(items.map((item) => `${JSON.stringify(itemFields(item))}\n`).join(''));
        }
      });
    },
  );
