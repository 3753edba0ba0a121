/** `quorate list`: lists or counts keys by prefix or range. */
import type { Argv } from 'yargs';
import type { ListedKey, ListOptions } from '../../../client/index.ts';
import { booleanOption, ENC_OPTION, type GlobalOptions, valueOption } from '../../args/options.ts';
import { parseInteger, parseKey } from '../../args/values.ts';
import { colorsFor, print, write } from '../../common/output.ts';
import { byteText, durationText, itemFields, printable, shorten } from '../../render/format.ts';
import { withKeyProgress } from '../../render/progress-line.ts';
import { numeric, renderTable } from '../../render/table.ts';
import { withClient } from '../with-client.ts';

const PAGE_SIZE = 1_000;
const VALUE_WIDTH = 60;

const COLUMNS = ['KEY', numeric('REVISION'), numeric('VERSION'), numeric('EXPIRES'), 'TYPE', numeric('SIZE'), 'VALUE'];

/** Returns enough bytes to fill the VALUE column, without splitting a UTF-8 sequence. */
function previewOf(value: Uint8Array): Uint8Array {
  let end = Math.min(value.length, 4 * VALUE_WIDTH);
  while (end > 0 && end < value.length && (value[end]! & 0xc0) === 0x80) end--;
  return value.subarray(0, end);
}

function row(item: ListedKey): string[] {
  const value = item.value ?? Buffer.alloc(0);
  return [
    printable(item.key),
    item.revision,
    String(item.version),
    item.lease === undefined ? durationText(item.expiresInMs) : `lease ${item.lease}`,
    item.contentType ?? '-',
    byteText(value.length),
    shorten(printable(previewOf(value)), VALUE_WIDTH),
  ];
}

export const listCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'list [prefix]',
    'List keys in byte order',
    (command) =>
      command
        .positional('prefix', { type: 'string', describe: 'List only keys with this prefix' })
        .option('enc', ENC_OPTION)
        .option('long', { alias: 'l', type: 'boolean', default: false, describe: 'Show values and metadata' })
        .option('keys-only', booleanOption('Omit values from JSON and YAML output'))
        .option('start', valueOption('Start of the key range (inclusive)'))
        .option('end', valueOption('End of the key range (exclusive)'))
        .option('limit', valueOption('Maximum number of keys'))
        .option('reverse', booleanOption('List in descending order'))
        .option('count', booleanOption('Print only the number of keys'))
        .option('atomic', { type: 'boolean', default: true, describe: 'Read each page of 1,000 keys at one instant' }),
    async (args) => {
      const limit = args.limit === undefined ? undefined : parseInteger('--limit', args.limit, 1, 1e9);
      const bound = (text: string | undefined) => (text === undefined ? undefined : parseKey(text, args.enc));
      const [prefix, start, end] = [bound(args.prefix), bound(args.start), bound(args.end)];
      const plain = args.output === 'table' && !args.long;
      const range = { prefix, start, end, atomic: args.atomic };
      const options: ListOptions = {
        ...range,
        keysOnly: plain || (args.keysOnly && !args.long),
        reverse: args.reverse,
        limit,
        pageSize: PAGE_SIZE,
      };
      await withClient(args, async (client) => {
        if (args.count) {
          const total = await withKeyProgress('counted', (onProgress) => client.count({ ...range, onProgress }));
          const count = Math.min(limit ?? Number.POSITIVE_INFINITY, total);
          return print(args.output, { count }, () => String(count));
        }
        if (plain) {
          for await (const items of client.listPages(options)) {
            await write(items.map((item) => `${printable(item.key)}\n`).join(''));
          }
          return;
        }
        const all: ListedKey[] = [];
        for await (const items of client.listPages(options)) all.push(...items);
        if (args.output === 'table') {
          return write(`${await renderTable(colorsFor(process.stdout), COLUMNS, all.map(row))}\n`);
        }
        return print(args.output, { items: all.map(itemFields) }, () => '');
      });
    },
  );
