/** `quorate del`: deletes a key. */
import type { Argv } from 'yargs';
import { ENC_OPTION, type GlobalOptions, IDEMPOTENCY_KEY_OPTION, valueOption } from '../../args/options.js';
import { parseKey, parseRevision } from '../../args/values.js';
import { CliError, WRITE_HINTS, withHints } from '../../common/errors.js';
import { print } from '../../common/output.js';
import { keyFields, printable } from '../../render/format.js';
import { withClient } from '../with-client.js';

export const delCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'del <key>',
    'Delete a key',
    (command) =>
      command
        .positional('key', { type: 'string', demandOption: true, describe: 'Key to delete' })
        .option('enc', ENC_OPTION)
        .option('if-match', valueOption('Delete only if the key has this revision'))
        .option('idempotency-key', IDEMPOTENCY_KEY_OPTION),
    async (args) => {
      const key = parseKey(args.key, args.enc);
      const { ifMatch, idempotencyKey } = args;
      const deleted = await withClient(args, (client) =>
        withHints(WRITE_HINTS, () => client.delete(key, { ifMatch: parseRevision(ifMatch), idempotencyKey })),
      );
      if (deleted === null) throw new CliError(`key not found: ${printable(key)}`);
      const result = { ...keyFields(key), revision: deleted.revision, deleted: true };
      await print(
        args.output,
        result,
        (colors) => `${colors.green('deleted')} ${printable(key)}  revision ${deleted.revision}`,
      );
    },
  );
