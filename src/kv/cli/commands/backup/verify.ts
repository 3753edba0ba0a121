/** `quorate backup verify`: reads a whole backup and checks it, without a cluster. */

import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8';
import type { Argv } from 'yargs';
import { tokenView } from '../../../api/auth/token-view.ts';
import type { BackupReader } from '../../../tools/backup/archive/backup-reader.ts';
import { openTarget } from '../../../tools/backup/archive/open-target.ts';
import { BackupError, NoBackupError, type Storage } from '../../../tools/backup/archive/target.ts';
import type { RestorePoints } from '../../../tools/backup/points/restore-points.ts';
import type { GlobalOptions } from '../../args/options.ts';
import { WrongOperand } from '../../common/errors.ts';
import { print } from '../../common/output.ts';
import { withAccess } from '../../render/access.ts';
import { byteText, plural } from '../../render/format.ts';
import { withProgress } from '../../render/progress-line.ts';
import { findPoints, secretOf, withTarget } from './options.ts';
import { savedSettingsLine } from './settings-text.ts';
import { summaryOf, timelineLines, timelineOf } from './summary.ts';

/** If the target is a folder of backups, names the newest complete one. Choosing it is left to the user. */
async function explainMissing(error: NoBackupError, storage: Storage, secret: Buffer | null): Promise<Error> {
  const { clustersIn, listBackups, targetOfBase } = await import('../../../tools/backup/archive/list-backups.ts');
  const found = await listBackups(storage, secret).catch((failure: unknown) => {
    if (failure instanceof BackupError) return [];
    throw failure;
  });
  const { location } = storage;
  const below = found.filter((backup) => backup.location !== location);
  const newest = below.findLast(({ state }) => state === 'complete');
  if (found.length === 0) return new BackupError(`${error.message}, and there are no restore points; check the path`);
  if (below.length === 0) return error;
  if (newest === undefined) {
    const unusable = plural(below.length, 'incomplete or unreadable one');
    return new BackupError(`${location} holds no complete backup, only ${unusable}; see 'quorate backup list'`);
  }
  const problem = targetOfBase(newest.location) === location ? 'has lost its restore points' : 'is not a backup';
  const holds = `${location} ${problem}, but holds ${plural(below.length, 'backup')} (see 'quorate backup list')`;
  if (clustersIn(below) > 1 && targetOfBase(newest.location) === undefined)
    return new BackupError(`${holds} of ${clustersIn(below)} clusters; choose one of the cluster that you need`);
  const newer = below.length - 1 - below.indexOf(newest);
  const skipped = newer === 0 ? '' : `, before ${plural(newer, 'incomplete or unreadable one')}`;
  const line = `${holds}; the newest complete one was taken ${newest.created}${skipped}`;
  const keyFlags = newest.encrypted && secret === null ? ['--key-file', 'KEY_FILE'] : [];
  const continuous = targetOfBase(newest.location) ?? location;
  if (continuous !== location)
    return new WrongOperand(`${location} is not a backup, but holds a continuous one`, location, continuous, keyFlags);
  return new WrongOperand(line, location, newest.location, keyFlags);
}

const YOUNG_GENERATION_BYTES = 16 * 1024 * 1024;

/**
 * The readers bound what they keep, but V8 lets garbage grow to several times that, and the young generation
 * to 128 MiB. Its maximum can be set only at startup, so its growth is turned off once it is large enough.
 */
function limitHeapGrowth(): void {
  setFlagsFromString('--heap-growing-percent=30');
  const timer = setInterval(() => {
    const young = getHeapSpaceStatistics().find(({ space_name }) => space_name === 'new_space');
    if (young && young.space_size < YOUNG_GENERATION_BYTES) return;
    setFlagsFromString('--semi-space-growth-factor=1');
    clearInterval(timer);
  }, 10).unref();
}

/** Opens a single backup, or else the restore points at the location. */
export async function openBackup(location: string, keyFile: string | undefined): Promise<BackupReader | RestorePoints> {
  limitHeapGrowth();
  const { BackupReader } = await import('../../../tools/backup/archive/backup-reader.ts');
  const [storage, secret] = [await openTarget(location), await secretOf({ keyFile })];
  return BackupReader.open(storage, secret).catch(async (error: unknown) => {
    if (!(error instanceof NoBackupError)) throw error;
    return (await findPoints(storage, secret)) ?? Promise.reject(await explainMissing(error, storage, secret));
  });
}

export const verifyWithProgress = <T>(backup: { verify(report: (share: number) => void): Promise<T> }): Promise<T> =>
  withProgress('verifying the backup', (report) => backup.verify(report));

async function verifySingle(backup: BackupReader, encrypted: boolean) {
  await verifyWithProgress(backup);
  return { manifest: backup.manifest, summary: summaryOf(backup.manifest, encrypted) };
}

/** Checks every chain, and describes the newest point. */
async function verifyPoints(points: RestorePoints) {
  const problems = await verifyWithProgress(points);
  if (problems.length > 0) {
    const isIntact = await points
      .open(null)
      .then(verifyWithProgress)
      .then(
        () => true,
        () => false,
      );
    throw new BackupError([...problems, ...(isIntact ? ['the newest restore point is intact'] : [])].join('; '));
  }
  const { point, manifest } = await points.open(null);
  const { id, cluster_id, created, keys, bytes } = point;
  const stored = points.catalog.chains.reduce(
    (sum, chain) => sum + chain.storedBytes + (chain.base?.storedBytes ?? 0),
    0,
  );
  return { manifest, summary: { id, cluster_id, created, keys, bytes, stored_bytes: stored } };
}

export const backupVerifyCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'verify <target>',
    'Check every file and record of a backup; needs no cluster',
    (command) => withTarget(command).example('$0 backup verify s3://backups/monday', 'Check a backup in S3'),
    async (args) => {
      const backup = await openBackup(args.target, args.keyFile);
      const encrypted = args.keyFile !== undefined;
      const timeline = timelineOf('spans' in backup ? backup.spans : []);
      const { manifest, summary } = await ('spans' in backup ? verifyPoints(backup) : verifySingle(backup, encrypted));
      const { id, cluster_id, created, keys, stored_bytes: storedBytes } = summary;
      const access = manifest.access && {
        roles: manifest.access.roles.map((role) => ({ ...role, built_in: false })),
        tokens: manifest.access.tokens.map(tokenView),
      };
      const settings = manifest.settings?.values ?? null;
      await print(
        args.output,
        { ...summary, encrypted, ...('spans' in backup && timeline), settings, access },
        (colors) => {
          const lines = [
            colors.green(`backup ${id} is intact: ${plural(keys, 'key')}, ${byteText(storedBytes)} stored`),
            `taken ${created} from cluster ${cluster_id}${encrypted ? ', encrypted' : ''}`,
            savedSettingsLine(settings),
            ...timelineLines(colors, timeline),
          ];
          return withAccess(colors, lines.join('\n'), access);
        },
      );
    },
  );
