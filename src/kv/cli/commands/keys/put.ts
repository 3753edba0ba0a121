/** `quorate put`: writes a key. */
import { buffer } from 'node:stream/consumers';
import type { Argv } from 'yargs';
import { EXPIRES_AT_OPTION, parseExpiry } from '../../args/expiry.ts';
import { ENC_OPTION, type GlobalOptions, IDEMPOTENCY_KEY_OPTION, valueOption } from '../../args/options.ts';
import { parseKey, parseRevision } from '../../args/values.ts';
import { UsageError, WRITE_HINTS, withHints } from '../../common/errors.ts';
import { info, print } from '../../common/output.ts';
import { keyFields, printable } from '../../render/format.ts';
import { withClient } from '../with-client.ts';

/** Returns the argument, or reads stdin if there is none. */
export async function readValue(argument: string | undefined): Promise<Buffer> {
  if (argument !== undefined) return Buffer.from(argument);
  if (process.stdin.isTTY) info('reading the value from stdin; press Ctrl-D to finish');
  return buffer(process.stdin);
}

export const putCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'put <key> [value]',
    'Write a key',
    (command) =>
      command
        .positional('key', { type: 'string', demandOption: true, describe: 'Key to write' })
        .positional('value', { type: 'string', describe: 'Value (default: read from stdin)' })
        .option('enc', ENC_OPTION)
        .option('ttl', valueOption('Time to live, e.g. 90s or 30d, or keep'))
        .option('expires-at', EXPIRES_AT_OPTION)
        .option('lease', { ...valueOption('Delete the key when this lease ends'), conflicts: ['ttl', 'expires-at'] })
        .option('content-type', valueOption('Content type to store with the value'))
        .option('if-match', valueOption('Write only if the key has this revision, or with * if it exists'))
        .option('if-none-match', valueOption('With *, write only if the key does not exist'))
        .option('idempotency-key', IDEMPOTENCY_KEY_OPTION)
        .example('$0 put users/42 \'{"name":"Ada"}\'', 'Write a value')
        .example('$0 put flags/17 -- --verbose', 'Write a value that starts with a dash')
        .example('$0 put photos/1 < photo.png', 'Write the contents of a file'),
    async (args) => {
      const key = parseKey(args.key, args.enc);
      const { lease, contentType, ifMatch, ifNoneMatch, idempotencyKey } = args;
      const expiry = parseExpiry(args, 'keep', 'none');
      if (ifNoneMatch !== undefined && ifNoneMatch !== '*')
        throw new UsageError('--if-none-match: only * is supported');
      if (ifMatch !== undefined && ifNoneMatch !== undefined) {
        throw new UsageError('--if-match and --if-none-match are mutually exclusive');
      }
      const value = await readValue(args.value);
      const stored = await withClient(args, (client) =>
        withHints(WRITE_HINTS, () =>
          client.put(key, value, {
            ...expiry,
            lease,
            contentType,
            ifMatch: parseRevision(ifMatch),
            ifNoneMatch,
            idempotencyKey,
          }),
        ),
      );
      await print(args.output, { ...keyFields(key), ...stored }, (colors) => {
        const done = colors.green(stored.created ? 'created' : 'replaced');
        const { revision, version, shard } = stored;
        return `${done} ${printable(key)}  revision ${revision}  version ${version}  shard ${shard}`;
      });
    },
  );
