/** The arguments that name a backup and its key. */

import type { Argv } from 'yargs';
import { readKeyFile } from '../../../tools/backup/archive/key-file.ts';
import type { Storage } from '../../../tools/backup/archive/target.ts';
import { valueOption } from '../../args/options.ts';

export const withTarget = <Options>(command: Argv<Options>) =>
  command
    .positional('target', { type: 'string', demandOption: true, describe: 'A directory, or s3://bucket/path' })
    .option('key-file', valueOption('File with the encryption key: at least 32 random bytes'));

/** Returns null without `--key-file`. */
export const secretOf = async ({ keyFile }: { readonly keyFile: string | undefined }): Promise<Buffer | null> =>
  keyFile === undefined ? null : readKeyFile(keyFile);

/** Resolves to null if the target has no restore points. */
export const findPoints = async (storage: Storage, secret: Buffer | null) =>
  (await import('../../../tools/backup/points/restore-points.ts')).RestorePoints.find(storage, secret);
