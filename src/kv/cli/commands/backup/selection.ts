/** The options that `restore` and `backup log` share. */
import type { Argv } from 'yargs';
import { MAX_KEY_BYTES } from '../../../api/limits/cluster-limits.ts';
import type { Selection } from '../../../tools/backup/archive/name-range.ts';
import { booleanOption, ENC_OPTION, valueOption } from '../../args/options.ts';
import { parseKey } from '../../args/values.ts';
import { UsageError } from '../../common/errors.ts';

export const withSelection = <Options>(command: Argv<Options>, describe: Record<Selection['kind'], string>) =>
  command
    .option('prefix', valueOption(describe.prefix))
    .option('key', valueOption(describe.key))
    .option('enc', ENC_OPTION)
    .option('json', booleanOption('The same as --output json, which shortens nothing'));

/** Returns null without `--prefix` and `--key`. */
export function selectionOf(args: Record<Selection['kind'], string | undefined> & { enc: string }): Selection | null {
  if (args.prefix !== undefined && args.key !== undefined) throw new UsageError('--key: cannot be used with --prefix');
  const kind = args.key === undefined ? 'prefix' : 'key';
  const text = args[kind];
  if (text === undefined) return null;
  const bytes = Buffer.from(parseKey(text, args.enc));
  if (kind === 'key' && bytes.length === 0) throw new UsageError('--key: must not be empty');
  if (bytes.length > MAX_KEY_BYTES) throw new UsageError(`--${kind}: must have at most ${MAX_KEY_BYTES} bytes`);
  return { kind, bytes };
}
