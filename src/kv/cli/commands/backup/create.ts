/** `quorate backup create`: writes a consistent backup of a running cluster. */
import type { Argv } from 'yargs';
import { systemClock } from '../../../client/system-ports.js';
import type { Manifest } from '../../../tools/backup/archive/manifest.js';
import { openTarget } from '../../../tools/backup/archive/open-target.js';
import type { CreateOptions } from '../../../tools/backup/create-backup.js';
import { booleanOption, type GlobalOptions, valueOption } from '../../args/options.js';
import { parseDuration } from '../../args/values.js';
import { CliError, ExitCode, withHints } from '../../common/errors.js';
import { print, warn } from '../../common/output.js';
import { waitForSignal } from '../../common/stop-signals.js';
import { byteText, durationText, plural } from '../../render/format.js';
import { progressLine } from '../../render/progress-line.js';
import { withClient } from '../with-client.js';
import { secretOf, withTarget } from './options.js';
import { summaryOf } from './summary.js';

const PERCENT = 100;
const ACCESS_HINTS = { unavailable: 'use --no-access to back up the keys without roles and tokens' };

/** Appends a name such as `20260131T020000Z`. An empty parent stays invalid instead of becoming the root directory. */
const timestamped = (parent: string): string =>
  parent && `${parent.replace(/\/$/, '')}/${new Date().toISOString().replace(/[-:]|\.\d+/g, '')}`;

/** A first signal lets the backup clean up. A second one exits at once. */
function abortOnSignal(): AbortSignal {
  const stop = new AbortController();
  void waitForSignal(['SIGINT', 'SIGTERM'], () => process.exit(ExitCode.Failed)).then(() =>
    stop.abort(new CliError('interrupted; no backup was written')),
  );
  return stop.signal;
}

async function createWithProgress(options: Omit<CreateOptions, 'clock'>): Promise<Manifest> {
  const { createBackup } = await import('../../../tools/backup/create-backup.js');
  const line = await progressLine(PERCENT);
  let startedMs = performance.now();
  return createBackup({
    ...options,
    clock: systemClock,
    signal: abortOnSignal(),
    onProgress(copied, total) {
      if (copied === 0) return;
      const remainingMs = ((performance.now() - startedMs) * (total - copied)) / copied;
      line.show(`${copied} of ${total} keys, ETA ${durationText(remainingMs)}`, (PERCENT * copied) / total);
    },
    onRestart(reason) {
      line.note(`starting over: ${reason}`);
      startedMs = performance.now();
    },
  }).finally(() => line.end());
}

export const backupCreateCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'create <target>',
    'Back up a running cluster as of one instant',
    (command) =>
      withTarget(command)
        .option('timestamped', booleanOption('Write to a new folder under the target, named after the UTC time'))
        .option('max-pause', valueOption('Longest pause of writes at the start, up to 5s (default: 500ms)'))
        .option('access', booleanOption('Include roles and token hashes (--no-access leaves them out)', true))
        .example('$0 backup create s3://backups/prod --timestamped', 'Add a backup under s3://backups/prod/'),
    async (args) => {
      const startedMs = performance.now();
      const maxPauseMs = args.maxPause === undefined ? undefined : parseDuration('--max-pause', args.maxPause);
      const secret = await secretOf(args);
      const target = await openTarget(args.timestamped ? timestamped(args.target) : args.target);
      const { BackupWriter } = await import('../../../tools/backup/archive/backup-writer.js');
      await withClient(args, async (client) => {
        const openWriter = () => BackupWriter.open(target, secret);
        const access = args.access ? await withHints(ACCESS_HINTS, () => client.exportAccess()) : null;
        const manifest = await createWithProgress({ client, openWriter, maxPauseMs, access });
        const summary = { location: target.location, ...summaryOf(manifest, secret !== null) };
        const { created, keys, bytes } = summary;
        await client
          .request('PUT /v1/admin/last-backup', { created, keys, bytes })
          .catch((error: Error) => warn(`the backup is complete, but monitoring may not show it: ${error.message}`));
        await print(
          args.output,
          summary,
          () =>
            `backed up ${plural(keys, 'key')} as of ${created} to ${target.location}` +
            ` (${byteText(summary.stored_bytes)}, ${durationText(performance.now() - startedMs)})`,
        );
      });
    },
  );
