/** `quorate list`: lists or counts keys by prefix or range. */

import { isUtf8 } from 'node:buffer';
import type { Argv } from 'yargs';
import type { ListedKey, ListOptions, PageOptions, QuorateClient } from '../../../client/index.ts';
import { booleanOption, ENC_OPTION, type GlobalOptions, valueOption } from '../../args/options.ts';
import { parseInteger, parseKey } from '../../args/values.ts';
import { UsageError } from '../../common/errors.ts';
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

/** A key, or a folder. */
type Entry = ListedKey | Pick<ListedKey, 'key'>;

const isKey = (entry: Entry): entry is ListedKey => 'revision' in entry;

async function* keyPages(client: QuorateClient, options: ListOptions): AsyncGenerator<Entry[]> {
  for await (const items of client.listPages(options)) yield [...items];
}

async function* folderPages(client: QuorateClient, options: ListOptions & PageOptions): AsyncGenerator<Entry[]> {
  let { limit, cursor } = options;
  do {
    const page = await client.listPage({ ...options, limit, cursor });
    const entries = [...page.items, ...(page.prefixes ?? []).map((key) => ({ key }))];
    if (limit !== undefined) limit -= entries.length;
    cursor = page.cursor;
    yield entries;
  } while (cursor !== null && limit !== 0);
}

function row(item: Entry): string[] {
  if (!isKey(item)) return [printable(item.key), '-', '-', '-', 'folder', '-', ''];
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
        .option('atomic', { type: 'boolean', default: true, describe: 'Read each page of 1,000 keys at one instant' })
        .option('snapshot', booleanOption('Read all pages at the same instant'))
        .option('delimiter', valueOption('List folders in place of the keys that have this after the prefix')),
    async (args) => {
      const limit = args.limit === undefined ? undefined : parseInteger('--limit', args.limit, 1, 1e9);
      const bound = (text: string | undefined) => (text === undefined ? undefined : parseKey(text, args.enc));
      const [prefix, start, end] = [bound(args.prefix), bound(args.start), bound(args.end)];
      const plain = args.output === 'table' && !args.long;
      const range = { prefix, start, end, atomic: args.atomic, snapshot: args.snapshot };
      const delimiter = bound(args.delimiter);
      if (delimiter !== undefined && args.count) throw new UsageError('--delimiter cannot be combined with --count');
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
        const pages =
          delimiter === undefined ? keyPages(client, options) : folderPages(client, { ...options, delimiter });
        const inOrder = (entries: Entry[]): Entry[] =>
          entries.sort((a, b) => (args.reverse ? -1 : 1) * a.key.compare(b.key));
        if (plain) {
          for await (const page of pages) {
            await write(
              inOrder(page)
                .map(({ key }) => `${printable(key)}\n`)
                .join(''),
            );
          }
          return;
        }
        const all = (await Array.fromAsync(pages)).flatMap(inOrder);
        if (args.output === 'table') {
          return write(`${await renderTable(colorsFor(process.stdout), COLUMNS, all.map(row))}\n`);
        }
        const folders = all.filter((entry) => !isKey(entry)).map(({ key }) => key);
        const encoding = folders.every((folder) => isUtf8(folder)) ? 'utf8' : 'base64';
        const prefixes = { prefixes: folders.map((folder) => folder.toString(encoding)), prefix_encoding: encoding };
        return print(args.output, { items: all.filter(isKey).map(itemFields), ...(delimiter && prefixes) }, () => '');
      });
    },
  );
