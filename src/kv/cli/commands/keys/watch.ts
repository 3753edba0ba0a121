/** `quorate watch`: prints changes until it is interrupted. */
import type { Argv } from 'yargs';
import type { WatchEvent } from '../../../client/index.ts';
import { booleanOption, ENC_OPTION, type GlobalOptions, valueOption } from '../../args/options.ts';
import { parseInteger, parseKey } from '../../args/values.ts';
import { type Colors, info, type OutputFormat, printStreamed } from '../../common/output.ts';
import { itemFields, keyFields, printable } from '../../render/format.ts';
import { withClient } from '../with-client.ts';

function fieldsOf(event: WatchEvent): object {
  if (event.type === 'put') return { ...itemFields(event), ...(event.value === null && { value_omitted: true }) };
  if (event.type === 'stale') return { detail: event.error.detail };
  return 'key' in event ? { ...keyFields(event.key), revision: event.revision } : {};
}

function lineOf(event: WatchEvent, colors: Colors): string {
  if (!('key' in event)) return colors.yellow(event.type);
  const change = `${printable(event.key)}  revision ${event.revision}`;
  if (event.type !== 'put') return `${colors.red(event.type)} ${change}`;
  return `${colors.green('put')} ${change}  ${event.value === null ? '(value omitted)' : printable(event.value)}`;
}

async function printEvent(format: OutputFormat, event: WatchEvent): Promise<void> {
  const document = { event: event.type, ...fieldsOf(event), cursor: event.cursor };
  if (format === 'table' && event.type === 'synced') return info('synced; watching for changes');
  if (format === 'table' && event.type === 'stale') return info(`stale: ${event.error.detail}; retrying`);
  await printStreamed(format, document, (colors) => lineOf(event, colors));
}

export const watchCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'watch [prefix]',
    'Print changes as they happen',
    (command) =>
      command
        .positional('prefix', { type: 'string', describe: 'Watch keys with this prefix (default: all keys)' })
        .option('key', { ...valueOption('Watch only this key'), conflicts: 'prefix' })
        .option('enc', ENC_OPTION)
        .option('initial', booleanOption('Print the current keys first'))
        .option('cursor', valueOption('Resume after the event with this cursor (see -o json)'))
        .option('limit', valueOption('Exit after this many changes')),
    async (args) => {
      const { key, prefix = '', enc, initial, cursor, limit } = args;
      const filter = key === undefined ? { prefix: parseKey(prefix, enc) } : { key: parseKey(key, enc) };
      let remaining = limit === undefined ? Number.POSITIVE_INFINITY : parseInteger('--limit', limit, 1, 1e9);
      await withClient(
        args,
        async (client) => {
          // A table shows no cursors, so it has no use for the events that only bring a newer one.
          const progress = args.output === 'table' ? false : undefined;
          for await (const event of client.watch({ ...filter, initial, cursor, progress })) {
            await printEvent(args.output, event);
            if ('key' in event && --remaining === 0) return;
          }
        },
        { followRestore: true },
      );
    },
  );
