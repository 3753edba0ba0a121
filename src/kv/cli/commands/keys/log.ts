/** `quorate log`: appends to, reads and trims a log. */
import type { Argv } from 'yargs';
import { parseInt64 } from '../../../api/data/counter.ts';
import type { LogEntry, LogTruncated, QuorateError } from '../../../client/index.ts';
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
import { info, type OutputFormat, print, printStreamed } from '../../common/output.ts';
import { itemFields, keyFields, plural, printable } from '../../render/format.ts';
import { withKeyProgress } from '../../render/progress-line.ts';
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
  const position = parseInt64(text);
  if (position !== null && position >= 0n) return position;
  throw new UsageError(`${name}: invalid position ${JSON.stringify(text)} (example: 42)`);
}

async function printEntries(format: OutputFormat, entries: AsyncIterable<LogEntry>, limit: number): Promise<void> {
  let printed = 0;
  try {
    for await (const entry of entries) {
      const { position, value } = entry;
      await printStreamed(format, { position, ...itemFields(entry) }, () => `${position}  ${printable(value)}`);
      if (++printed === limit) return;
    }
  } catch (error) {
    const { code, detail, resumeAfter } = error as LogTruncated;
    throw code === 'log_truncated' ? new CliError(`${detail}; to continue, pass --after ${resumeAfter}`) : error;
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
          .option('after', valueOption('Start with the entry that follows this position (default: 0)'))
          .option('follow', { ...booleanOption('Wait for more entries'), alias: 'f' })
          .option('limit', valueOption('Exit after this many entries')),
      async (args) => {
        const log = parseKey(args.log, args.enc);
        const after = parsePosition('--after', args.after ?? '0');
        const limit = args.limit === undefined ? Number.POSITIVE_INFINITY : parseInteger('--limit', args.limit, 1, 1e9);
        const onStale = ({ detail }: QuorateError): void => info(`stale: ${detail}; retrying`);
        await withClient(args, (client) =>
          printEntries(args.output, client.log(log).read({ after, follow: args.follow, onStale }), limit),
        );
      },
    )
    .command(
      'trim <log> <before>',
      'Delete the entries below a position',
      (command) =>
        withLog(command)
          .positional('before', { type: 'string', demandOption: true, describe: 'The first position to keep' })
          .option('yes', YES_OPTION),
      async (args) => {
        const name = parseKey(args.log, args.enc);
        const before = parsePosition('before', args.before);
        const deleted = await withClient(args, async (client) => {
          const log = client.log(name);
          const question = `It will delete the entries of the log "${printable(name)}" below position ${before}.`;
          await confirmChange(client, args.yes, async () => question);
          return withHints(TRIM_HINTS, () =>
            withKeyProgress('deleted', (onProgress) => log.trim(before, { onProgress })),
          );
        });
        await print(
          args.output,
          { deleted },
          (colors) => `${colors.green('deleted')} ${plural(deleted, 'entry', 'entries')}`,
        );
      },
    );

export const logCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('log', 'Append to, read or trim an ordered log', (command) =>
    subcommands(command).demandCommand(1, 'missing subcommand: append, read or trim'),
  );
