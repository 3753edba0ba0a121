/** `quorate du`: shows keys and bytes by folder. */
import type { Argv } from 'yargs';
import type { UsageView } from '../../../client/index.ts';
import { booleanOption, ENC_OPTION, type GlobalOptions, timeoutMsOf, valueOption } from '../../args/options.ts';
import { parseInteger, parseKey } from '../../args/values.ts';
import { type Colors, print } from '../../common/output.ts';
import { byteText, percentText, plural, printable, shorten } from '../../render/format.ts';
import { numeric, renderTable } from '../../render/table.ts';
import { withClient } from '../with-client.ts';

/** The longest timeout that a node accepts. */
const EXACT_TIMEOUT_MS = 60_000;

/** One long name would otherwise pad every row. JSON has the whole names. */
const PREFIX_WIDTH = 100;

async function render(colors: Colors, { keys, bytes, exact, folders, more }: UsageView): Promise<string> {
  const rows = folders.map((folder) => [
    shorten(printable(Buffer.from(folder.prefix, folder.prefix_encoding)), PREFIX_WIDTH),
    String(folder.keys),
    byteText(folder.bytes),
    percentText(folder.bytes / bytes),
  ]);
  const columns = ['PREFIX', numeric('KEYS'), numeric('SIZE'), numeric('SHARE')];
  const notes = [
    ...(more ? ['smaller folders are left out'] : []),
    ...(exact ? [] : ['estimated; --exact reads every key']),
  ];
  const total = `total: ${plural(keys, 'key')}, ${byteText(bytes)}${notes.length > 0 ? ` (${notes.join('; ')})` : ''}`;
  return rows.length === 0 ? total : `${await renderTable(colors, columns, rows)}\n${total}`;
}

export const duCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'du [prefix]',
    'Show keys and bytes by folder, largest first',
    (command) =>
      command
        .positional('prefix', { type: 'string', describe: 'Measure only the keys with this prefix' })
        .option('depth', valueOption('Levels of folders to show (default: 1)'))
        .option('exact', booleanOption('Read every key, for up to a minute, instead of a sample'))
        .option('delimiter', valueOption('What ends the name of a folder (default: /)'))
        .option('limit', valueOption('Most folders to show (default: 100)'))
        .option('enc', ENC_OPTION)
        .example('$0 du --depth 2', 'Find what uses the space')
        .example('$0 du redis/0/ --delimiter :', 'The same for keys of the Redis protocol'),
    async (args) => {
      const options = {
        prefix: parseKey(args.prefix ?? '', args.enc),
        depth: parseInteger('--depth', args.depth ?? '1', 0, 16),
        limit: parseInteger('--limit', args.limit ?? '100', 1, 1_000),
        delimiter: args.delimiter,
        exact: args.exact,
        timeoutMs: Math.max(timeoutMsOf(args), args.exact ? EXACT_TIMEOUT_MS : 0),
      };
      const usage = await withClient(args, (client) => client.admin.usage(options));
      await print(args.output, usage, (colors) => render(colors, usage));
    },
  );
