import { buffer } from 'node:stream/consumers';
import type { Argv } from 'yargs';
import { ENC_OPTION, type GlobalOptions, IDEMPOTENCY_KEY_OPTION, valueOption } from '../../args/options.js';
import { parseDuration, parseKey, parseText } from '../../args/values.js';
import { UsageError, WRITE_HINTS, withHints } from '../../common/errors.js';
import { info, print } from '../../common/output.js';
import { keyFields, printable } from '../../render/format.js';
import { withClient } from '../with-client.js';

async function valueFromStdin(): Promise<Buffer> {
  if (process.stdin.isTTY) info('reading the value from the terminal; end it with Ctrl-D');
  return buffer(process.stdin);
}

export const putCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'put <key> [value]',
    'store a value (from stdin if VALUE is left out)',
    (command) =>
      command
        .positional('key', { type: 'string', demandOption: true, describe: 'the key' })
        .positional('value', { type: 'string', describe: 'the value' })
        .option('enc', ENC_OPTION)
        .option('ttl', valueOption('expires after this time, like 90s or 30d'))
        .option('content-type', valueOption('stored and given back'))
        .option('if-match', valueOption('only if the key has this revision; * if it exists'))
        .option('if-none-match', valueOption('*: only if the key does not exist'))
        .option('idempotency-key', IDEMPOTENCY_KEY_OPTION)
        .example('$0 put users/42 \'{"name":"Ada"}\'', 'a value from the command line')
        .example('$0 put flags/17 -- --verbose', 'what follows -- is taken as it is')
        .example('$0 put photos/1 --content-type image/png < photo.png', 'a file'),
    async (args) => {
      const key = parseKey(args.key, args.enc);
      const { ttl, contentType, ifMatch, ifNoneMatch, idempotencyKey } = args;
      if (ttl !== undefined) parseDuration('--ttl', ttl);
      if (ifNoneMatch !== undefined && ifNoneMatch !== '*') throw new UsageError('--if-none-match: only * is known');
      if (ifMatch !== undefined && ifNoneMatch !== undefined) {
        throw new UsageError('--if-match and --if-none-match exclude each other');
      }
      const value =
        args.value === undefined
          ? await valueFromStdin()
          : parseText('the value', args.value, 'give it on stdin, and leave VALUE out');
      const stored = await withClient(args, (client) =>
        withHints(WRITE_HINTS, () =>
          client.put(key, value, {
            ...(ttl === undefined ? {} : { ttl }),
            ...(contentType === undefined ? {} : { contentType }),
            ...(ifMatch === undefined ? {} : { ifMatch: ifMatch.replace(/^"(.*)"$/, '$1') }),
            ...(ifNoneMatch === undefined ? {} : { ifNoneMatch }),
            ...(idempotencyKey === undefined ? {} : { idempotencyKey }),
          }),
        ),
      );
      await print(args.output, { ...keyFields(key), ...stored }, (colors) => {
        const done = colors.green(stored.created ? 'created' : 'replaced');
        return `${done} ${printable(key)}  revision ${stored.revision}  version ${stored.version}  shard ${stored.shard}`;
      });
    },
  );
