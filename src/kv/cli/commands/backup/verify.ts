/** `quorate backup verify`: reads a whole backup and checks it, without a cluster. */
import type { Argv } from 'yargs';
import { tokenView } from '../../../api/token-view.js';
import type { BackupReader } from '../../../tools/backup/archive/backup-reader.js';
import { openTarget } from '../../../tools/backup/archive/open-target.js';
import type { GlobalOptions } from '../../args/options.js';
import { print } from '../../common/output.js';
import { withAccess } from '../../render/access.js';
import { byteText, percentText, plural } from '../../render/format.js';
import { progressLine } from '../../render/progress-line.js';
import { secretOf, withTarget } from './options.js';
import { summaryOf } from './summary.js';

/** Shows a progress bar while `work` reports its completed share, from 0 to 1. */
export async function withProgress<T>(
  label: string,
  work: (report: (share: number) => void) => Promise<T>,
): Promise<T> {
  const line = await progressLine(1);
  return work((share) => line.show(`${label}: ${percentText(share)}`, share)).finally(() => line.end());
}

export async function openVerified(location: string, keyFile: string | undefined): Promise<BackupReader> {
  const { BackupReader } = await import('../../../tools/backup/archive/backup-reader.js');
  const backup = await BackupReader.open(await openTarget(location), await secretOf({ keyFile }));
  await withProgress('verifying the backup', (report) => backup.verify(report));
  return backup;
}

export const backupVerifyCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'verify <target>',
    'Check every file and record of a backup; needs no cluster',
    (command) => withTarget(command).example('$0 backup verify s3://backups/monday', 'Check a backup in S3'),
    async (args) => {
      const { manifest } = await openVerified(args.target, args.keyFile);
      const summary = summaryOf(manifest, args.keyFile !== undefined);
      const { id, cluster_id, created, keys, stored_bytes: storedBytes, encrypted } = summary;
      const access = manifest.access && {
        roles: manifest.access.roles.map((role) => ({ ...role, built_in: false })),
        tokens: manifest.access.tokens.map(tokenView),
      };
      await print(args.output, { ...summary, access }, (colors) => {
        const lines = [
          colors.green(`backup ${id} is intact: ${plural(keys, 'key')}, ${byteText(storedBytes)} stored`),
          `taken ${created} from cluster ${cluster_id}${encrypted ? ', encrypted' : ''}`,
        ];
        return withAccess(colors, lines.join('\n'), access);
      });
    },
  );
