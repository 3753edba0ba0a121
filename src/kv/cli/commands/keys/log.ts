/** `quorate log`: appends to, reads, describes, trims and deletes a log. */

import type { Argv } from 'yargs';
import { parseLogCursor } from '../../../api/data/log-keys.ts';
import type { LogEntry, LogInfo, LogTruncated, QuorateError } from '../../../client/index.ts';
import { EXPIRES_AT_OPTION, parseExpiry } from '../../args/expiry.ts';
import {
  booleanOption,
  ENC_OPTION,
  type GlobalOptions,
  IDEMPOTENCY_KEY_OPTION,
  valueOption,
  YES_OPTION,
} from '../../args/options.ts';
import { parseInteger, parseKey } from '../../args/values.ts';
import { confirmChange } from '../../common/confirm.ts';
import { CliError, UsageError, withHints } from '../../common/errors.ts';
import { type Colors, info, type OutputFormat, print, printStreamed } from '../../common/output.ts';
import { itemFields, keyFields, plural, printable } from '../../render/format.ts';
import { withKeyProgress } from '../../render/progress-line.ts';
import { numeric, renderTable } from '../../render/table.ts';
import { withClient } from '../with-client.ts';
import { readValue } from './put.ts';

const APPEND_HINTS = { conflict: 'nothing was appended' };
const PARTIAL = 'some entries may be gone; run the command again';
const TRIM_HINTS = { no_leader: PARTIAL, slot_moving: PARTIAL, overloaded: PARTIAL, outcome_unknown: PARTIAL };

const withLog = (command: Argv<GlobalOptions>) =>
  command
    .positional('log', { type: 'string', demandOption: true, describe: 'Name of the log, with a hash tag' })
    .option('enc', ENC_OPTION);

function parsePosition(name: string, text: string): bigint {
  const cursor = parseLogCursor(text);
  if (cursor?.appendedMs === null) return cursor.position;
  throw new UsageError(`${name}: invalid position ${JSON.stringify(text)} (example: 42)`);
}

function parseAfter(text: string): string {
  if (text === 'oldest' || text === 'latest' || parseLogCursor(text) !== null) return text;
  throw new UsageError(`--after: invalid position ${JSON.stringify(text)} (examples: 42, oldest, latest, or a cursor)`);
}

async function infoText({ first, last, consumers }: LogInfo, colors: Colors): Promise<string> {
  const rows = consumers.map(({ name, position, lag }) => [printable(Buffer.from(name)), position, String(lag)]);
  const positions = `first  ${first ?? 'none'}\nlast   ${last}`;
  return rows.length === 0
    ? positions
    : `${positions}\n\n${await renderTable(colors, ['CONSUMER', numeric('POSITION'), numeric('LAG')], rows)}`;
}

const printDeleted = (format: OutputFormat, result: { readonly deleted: number; readonly held_by?: string }) =>
  print(format, result, (colors) => `${colors.green('deleted')} ${plural(result.deleted, 'entry', 'entries')}`);

async function printEntries(format: OutputFormat, entries: AsyncIterable<LogEntry>, limit: number): Promise<void> {
  let printed = 0;
  try {
    for await (const entry of entries) {
      const { position, cursor, appendedAt, value } = entry;
      const fields = { position, cursor, appended_at: appendedAt?.getTime() ?? null, ...itemFields(entry) };
      await printStreamed(format, fields, () => `${position}  ${printable(value)}`);
      if (++printed === limit) return;
    }
  } catch (error) {
    const { code, detail, resumeAfter } = error as LogTruncated;
    if (code !== 'log_truncated') throw error;
    // Entries may keep expiring, so a position would be out of date before the user could pass it.
    const first = printed === 0 ? '--after oldest for the oldest entry that is left, or ' : '';
    throw new CliError(`${detail}; to continue, pass ${first}--after ${resumeAfter}`);
  }
}

const subcommands = (yargs: Argv<GlobalOptions>) =>
  yargs
    .command(
      'append <log> [value]',
      'Add an entry and print its position',
      (command) =>
        withLog(command)
          .positional('value', { type: 'string', describe: 'Value (default: read from stdin)' })
          .option('ttl', valueOption("The entry's time to live, e.g. 90s or 30d"))
          .option('expires-at', EXPIRES_AT_OPTION)
          .option('content-type', valueOption('Content type to store with the value'))
          .option('idempotency-key', IDEMPOTENCY_KEY_OPTION)
          .example('$0 log append "{orders}" paid', 'Add an entry'),
      async (args) => {
        const log = parseKey(args.log, args.enc);
        const options = { ...parseExpiry(args), contentType: args.contentType, idempotencyKey: args.idempotencyKey };
        const value = await readValue(args.value);
        const { position, key, revision } = await withClient(args, (client) =>
          withHints(APPEND_HINTS, () => client.log(log).append(value, options)),
        );
        await print(args.output, { position, ...keyFields(key), revision }, () => position);
      },
    )
    .command(
      'read <log>',
      'Print the entries in order',
      (command) =>
        withLog(command)
          .option(
            'after',
            valueOption(
              'Start after a position or cursor, with the oldest entry (oldest), or with the next new one (latest)',
            ),
          )
          .option('follow', { ...booleanOption('Wait for more entries'), alias: 'f' })
          .option('limit', valueOption('Exit after this many entries')),
      async (args) => {
        const log = parseKey(args.log, args.enc);
        const after = parseAfter(args.after ?? '0');
        const limit = args.limit === undefined ? Number.POSITIVE_INFINITY : parseInteger('--limit', args.limit, 1, 1e9);
        const onStale = ({ detail }: QuorateError): void => info(`stale: ${detail}; retrying`);
        await withClient(args, (client) =>
          printEntries(args.output, client.log(log).read({ after, follow: args.follow, onStale }), limit),
        );
      },
    )
    .command('info <log>', 'Print the first and last position, and the lag of each consumer', withLog, async (args) => {
      const log = parseKey(args.log, args.enc);
      const found = await withClient(args, (client) => client.log(log).info());
      await print(args.output, found, (colors) => infoText(found, colors));
    })
    .command(
      'trim <log> <before>',
      'Delete the entries below a position',
      (command) =>
        withLog(command)
          .positional('before', { type: 'string', demandOption: true, describe: 'The first position to keep' })
          .option('force', booleanOption('Also delete the entries that a consumer has yet to process'))
          .option('yes', YES_OPTION),
      async (args) => {
        const name = parseKey(args.log, args.enc);
        const before = parsePosition('before', args.before);
        let holder: string | undefined;
        const onHeld = (consumer: string): void => {
          holder = consumer;
        };
        const deleted = await withClient(args, async (client) => {
          const log = client.log(name);
          const question = `It will delete the entries of the log "${printable(name)}" below position ${before}.`;
          await confirmChange(client, args.yes, async () => question);
          return withHints(TRIM_HINTS, () =>
            withKeyProgress('deleted', (onProgress) => log.trim(before, { force: args.force, onHeld, onProgress })),
          );
        });
        await printDeleted(args.output, { deleted, ...(holder !== undefined && { held_by: holder }) });
        if (holder !== undefined)
          info(`stopped at the position of the consumer "${printable(Buffer.from(holder))}"; --force trims further`);
      },
    )
    .command(
      'delete <log>',
      'Delete the entries and the consumers; a later append continues the numbering',
      (command) =>
        withLog(command).option('consumer', valueOption('Delete only this consumer')).option('yes', YES_OPTION),
      async (args) => {
        const [name, { consumer }] = [parseKey(args.log, args.enc), args];
        const what =
          consumer === undefined ? 'the entries and consumers' : `the consumer "${printable(Buffer.from(consumer))}"`;
        await withClient(args, async (client) => {
          const log = client.log(name);
          await confirmChange(client, args.yes, async () => `It will delete ${what} of the log "${printable(name)}".`);
          if (consumer === undefined) {
            const deleting = () => withKeyProgress('deleted', (onProgress) => log.delete({ onProgress }));
            return printDeleted(args.output, { deleted: await withHints(TRIM_HINTS, deleting) });
          }
          if (!(await log.deleteConsumer(consumer))) throw new CliError(`${what} does not exist`);
          await print(args.output, { consumer, deleted: true }, (colors) => `${colors.green('deleted')} ${what}`);
        });
      },
    );

export const logCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('log', 'Append to, read, trim or delete an ordered log', (command) =>
    subcommands(command).demandCommand(1, 'missing subcommand: append, read, info, trim or delete'),
  );
