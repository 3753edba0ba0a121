/** `quorate touch`: sets or removes the expiry, and keeps the value. */
import type { Argv } from 'yargs';
import { EXPIRES_AT_OPTION, parseExpiry } from '../../args/expiry.ts';
import { ENC_OPTION, type GlobalOptions, IDEMPOTENCY_KEY_OPTION, valueOption } from '../../args/options.ts';
import { parseKey, parseRevision } from '../../args/values.ts';
import { CliError, UsageError, WRITE_HINTS, withHints } from '../../common/errors.ts';
import { print } from '../../common/output.ts';
import { keyFields, printable } from '../../render/format.ts';
import { withClient } from '../with-client.ts';

export const touchCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'touch <key>',
    'Set or remove a time to live',
    (command) =>
      command
        .positional('key', { type: 'string', demandOption: true, describe: 'Key to touch' })
        .option('enc', ENC_OPTION)
        .option('ttl', valueOption('Time to live, e.g. 90s or 30d, or none'))
        .option('expires-at', EXPIRES_AT_OPTION)
        .option('if-match', valueOption('Touch only if the key has this revision'))
        .option('idempotency-key', IDEMPOTENCY_KEY_OPTION),
    async (args) => {
      const key = parseKey(args.key, args.enc);
      const { ttl, expiresAt } = parseExpiry(args, 'none');
      const expiry = expiresAt === undefined ? ttl : new Date(expiresAt);
      if (expiry === undefined) throw new UsageError('--ttl or --expires-at is required');
      const options = { ifMatch: parseRevision(args.ifMatch), idempotencyKey: args.idempotencyKey };
      const touched = await withClient(args, (client) =>
        withHints(WRITE_HINTS, () => client.touch(key, expiry, options)),
      );
      if (touched === null) throw new CliError(`key not found: ${printable(key)}`);
      await print(
        args.output,
        { ...keyFields(key), ...touched },
        (colors) => `${colors.green('touched')} ${printable(key)}  revision ${touched.revision}`,
      );
    },
  );
