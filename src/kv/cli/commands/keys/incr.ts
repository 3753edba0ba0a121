/** `quorate incr`: adds to a counter and prints its new value. */
import type { Argv } from 'yargs';
import { EXPIRES_AT_OPTION, parseExpiry } from '../../args/expiry.ts';
import { ENC_OPTION, type GlobalOptions, IDEMPOTENCY_KEY_OPTION, valueOption } from '../../args/options.ts';
import { parseKey } from '../../args/values.ts';
import { UsageError, WRITE_HINTS, withHints } from '../../common/errors.ts';
import { print } from '../../common/output.ts';
import { keyFields } from '../../render/format.ts';
import { withClient } from '../with-client.ts';

function parseAmount(name: string, text: string): bigint {
  if (!/^-?[0-9]+$/.test(text)) throw new UsageError(`${name}: must be an integer, not ${JSON.stringify(text)}`);
  return BigInt(text);
}

export const incrCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'incr <key> [by]',
    'Add to a counter',
    (command) =>
      command
        .positional('key', { type: 'string', demandOption: true, describe: 'Key of the counter' })
        .positional('by', { type: 'string', default: '1', describe: 'Amount to add; may be negative' })
        .option('enc', ENC_OPTION)
        .option('min', valueOption('Fail and change nothing if the result would be lower'))
        .option('max', valueOption('Fail and change nothing if the result would be higher'))
        .option('ttl', valueOption('Time to live if this creates the key, e.g. 90s'))
        .option('expires-at', EXPIRES_AT_OPTION)
        .option('idempotency-key', IDEMPOTENCY_KEY_OPTION),
    async (args) => {
      const { idempotencyKey } = args;
      const key = parseKey(args.key, args.enc);
      const by = parseAmount('by', args.by);
      const min = args.min === undefined ? undefined : parseAmount('--min', args.min);
      const max = args.max === undefined ? undefined : parseAmount('--max', args.max);
      const expiry = parseExpiry(args);
      const { expiresInMs, ...counter } = await withClient(args, (client) =>
        withHints(WRITE_HINTS, () => client.incr(key, by, { min, max, ...expiry, idempotencyKey })),
      );
      const value = String(counter.value);
      await print(
        args.output,
        { ...keyFields(key), ...counter, value, ...(expiresInMs !== null && { expires_in: expiresInMs }) },
        () => value,
      );
    },
  );
