/** `quorate del`: deletes a key, or all keys with a prefix. */
import type { Argv } from 'yargs';
import { ENC_OPTION, type GlobalOptions, IDEMPOTENCY_KEY_OPTION, valueOption, YES_OPTION } from '../../args/options.js';
import { parseKey, parseRevision } from '../../args/values.js';
import { confirmChange } from '../../common/confirm.js';
import { CliError, UsageError, WRITE_HINTS, withHints } from '../../common/errors.js';
import { print } from '../../common/output.js';
import { keyFields, plural, printable, scopeText } from '../../render/format.js';
import { withKeyProgress } from '../../render/progress-line.js';
import { withClient } from '../with-client.js';

const PARTIAL = 'some keys may be gone; run the command again';
const PREFIX_HINTS = { no_leader: PARTIAL, slot_moving: PARTIAL, overloaded: PARTIAL, outcome_unknown: PARTIAL };

async function deletePrefix(args: GlobalOptions & { readonly yes: boolean }, prefix: Uint8Array): Promise<void> {
  const deleted = await withClient(args, async (client) => {
    // An empty prefix is rejected below, so there is no point in asking about it.
    await confirmChange(client, args.yes || prefix.length === 0, async () => {
      const keys = await withKeyProgress('counted', (onProgress) =>
        client.count({ prefix, atomic: false, onProgress }),
      );
      return keys === 0 ? null : `It will delete ${plural(keys, 'key')} ${scopeText(prefix)}.`;
    });
    return withHints(PREFIX_HINTS, () =>
      withKeyProgress('deleted', (onProgress) => client.deletePrefix(prefix, { onProgress })),
    );
  });
  await print(args.output, { deleted }, (colors) => `${colors.green('deleted')} ${plural(deleted, 'key')}`);
}

export const delCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'del [key]',
    'Delete a key, or all keys with a prefix',
    (command) =>
      command
        .positional('key', { type: 'string', describe: 'Key to delete' })
        .option('prefix', valueOption('Delete all keys with this prefix (not atomic)'))
        .conflicts('prefix', ['key', 'if-match', 'idempotency-key'])
        .option('enc', ENC_OPTION)
        .option('if-match', valueOption('Delete only if the key has this revision'))
        .option('idempotency-key', IDEMPOTENCY_KEY_OPTION)
        .option('yes', YES_OPTION),
    async (args) => {
      if (args.prefix !== undefined) return deletePrefix(args, parseKey(args.prefix, args.enc));
      if (args.key === undefined) throw new UsageError('missing key or --prefix');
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
