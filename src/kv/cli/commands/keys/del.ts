import { print } from '../../common/output.js';
import { CliError, withHints, WRITE_HINTS } from '../../common/errors.js';
import { printable, keyFields } from '../../render/format.js';
import { type GlobalOptions, valueOption, IDEMPOTENCY_KEY_OPTION, ENC_OPTION } from '../../args/options.js';
import { parseKey } from '../../args/values.js';
import { withClient } from '../with-client.js';
import type { Argv } from 'yargs';

export const delCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'del <key>',
    'remove a key',
    (command) =>
      command
        .positional('key', { type: 'string', demandOption: true, describe: 'the key' })
        .option('enc', ENC_OPTION)
        .option('if-match', valueOption('only if the key has this revision'))
        .option('idempotency-key', IDEMPOTENCY_KEY_OPTION),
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
      const result = { ...keyFields(key), revision: deleted.revision, deleted: true };
      await print(
        args.output,
        result,
        (colors) => `${colors.green('deleted')} ${printable(key)}  revision ${deleted.revision}`,
      );
    },
  );
