import type { Argv } from 'yargs';
import { ENC_OPTION, type GlobalOptions, parseKey } from '../../args/values.js';
import { CliError, WRITE_HINTS, withHints } from '../../common/errors.js';
import { print } from '../../common/output.js';
import { encodedBytes, printable } from '../../render/format.js';
import { withClient } from '../with-client.js';

export const delCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'del <key>',
    'remove a key',
    (command) =>
      command
        .positional('key', { type: 'string', demandOption: true, describe: 'the key' })
        .option('enc', ENC_OPTION)
        .option('if-match', { type: 'string', requiresArg: true, describe: 'only if the key has this revision' })
        .option('idempotency-key', {
          type: 'string',
          requiresArg: true,
          describe: 'makes repeating this very command safe',
        }),
    async (args) => {
      const key = parseKey(args.key, args.enc);
      const { ifMatch, idempotencyKey } = args;
      const deleted = await withClient(args, (client) =>
        withHints(WRITE_HINTS, () =>
          client.delete(key, {
            ...(ifMatch === undefined ? {} : { ifMatch: ifMatch.replace(/^"(.*)"$/, '$1') }),
            ...(idempotencyKey === undefined ? {} : { idempotencyKey }),
          }),
        ),
      );
      if (deleted === null) throw new CliError(`there is no key ${printable(key)}`);
      const { text, encoding } = encodedBytes(key);
      const result = { key: text, key_encoding: encoding, revision: deleted.revision, deleted: true };
      await print(
        args.output,
        result,
        (colors) => `${colors.green('deleted')} ${printable(key)}  revision ${deleted.revision}`,
      );
    },
  );
