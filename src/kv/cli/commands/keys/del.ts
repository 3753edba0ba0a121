/** `quorate del`: deletes a key, or all keys of a range. */
import type { Argv } from 'yargs';
import { isProtectedKey } from '../../../api/errors.ts';
import type { QuorateError } from '../../../client/index.ts';
import { ENC_OPTION, type GlobalOptions, IDEMPOTENCY_KEY_OPTION, valueOption, YES_OPTION } from '../../args/options.ts';
import { parseKey, parseRevision } from '../../args/values.ts';
import { confirmChange } from '../../common/confirm.ts';
import { CliError, UsageError, WRITE_HINTS, withHints } from '../../common/errors.ts';
import { print } from '../../common/output.ts';
import { keyFields, plural, printable, scopeText } from '../../render/format.ts';
import { withKeyProgress } from '../../render/progress-line.ts';
import { withClient } from '../with-client.ts';

const PARTIAL = 'some keys may be gone; run the command again';
const RANGE_HINTS = {
  no_leader: PARTIAL,
  slot_moving: PARTIAL,
  overloaded: PARTIAL,
  outcome_unknown: PARTIAL,
  log_protected: 'all other keys are gone',
};

const BOUNDS = ['prefix', 'start', 'end'] as const;
const SINGLE_KEY_ARGUMENTS = ['key', 'if-match', 'idempotency-key'];

type Range = Partial<Record<(typeof BOUNDS)[number], Uint8Array>>;

const rangeText = ({ prefix, start, end }: Range): string =>
  [prefix && scopeText(prefix), start && `from "${printable(start)}"`, end && `up to "${printable(end)}" (exclusive)`]
    .filter(Boolean)
    .join(' ');

async function deleteRange(args: GlobalOptions & { readonly yes: boolean }, range: Range): Promise<void> {
  const empty = BOUNDS.find((name) => range[name]?.length === 0);
  if (empty !== undefined) throw new UsageError(`--${empty}: must not be empty`);
  if (!(range.prefix || (range.start && range.end)))
    throw new UsageError('a range needs --prefix, or both --start and --end');
  const report = (deleted: number): Promise<void> =>
    print(args.output, { deleted }, (colors) => `${colors.green('deleted')} ${plural(deleted, 'key')}`);
  const deleted = await withClient(args, async (client) => {
    await confirmChange(client, args.yes, async () => {
      const keys = await withKeyProgress('counted', (onProgress) =>
        client.count({ ...range, atomic: false, onProgress }),
      );
      return keys === 0 ? null : `It will delete ${plural(keys, 'key')} ${rangeText(range)}.`;
    });
    let total = 0;
    return withHints(RANGE_HINTS, () =>
      withKeyProgress('deleted', (show) =>
        client.deleteRange(range, {
          onProgress: (keys) => {
            total = keys;
            show(keys);
          },
        }),
      ).catch(async (error: QuorateError) => {
        // The deletion is complete, apart from the keys that the error names.
        if (isProtectedKey(error)) await report(total);
        throw error;
      }),
    );
  });
  await report(deleted);
}

export const delCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'del [key]',
    'Delete a key, or all keys with a prefix or in a range',
    (command) =>
      command
        .positional('key', { type: 'string', describe: 'Key to delete' })
        .option('prefix', valueOption('Delete all keys with this prefix (not atomic)'))
        .option('start', valueOption('Delete the keys from this one on (inclusive); needs --end or --prefix'))
        .option('end', valueOption('Delete the keys before this one (exclusive); needs --start or --prefix'))
        .conflicts(Object.fromEntries(BOUNDS.map((name) => [name, SINGLE_KEY_ARGUMENTS])))
        .option('enc', ENC_OPTION)
        .option('if-match', valueOption('Delete only if the key has this revision'))
        .option('idempotency-key', IDEMPOTENCY_KEY_OPTION)
        .option('yes', YES_OPTION),
    async (args) => {
      const range: Range = {};
      for (const name of BOUNDS) if (args[name] !== undefined) range[name] = parseKey(args[name], args.enc);
      if (Object.keys(range).length > 0) return deleteRange(args, range);
      if (args.key === undefined) throw new UsageError('missing key, --prefix, or --start and --end');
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
