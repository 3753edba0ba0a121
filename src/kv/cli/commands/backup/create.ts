/** `quorate backup create`: writes a consistent backup of a running cluster. */

import type { Argv } from 'yargs';
import { MAX_POINT_INTERVAL_MS } from '../../../api/limits/cluster-limits.ts';
import { formatDuration } from '../../../api/text/duration.ts';
import { QuorateError } from '../../../client/errors.ts';
import { systemClock } from '../../../client/system-ports.ts';
import type { Manifest } from '../../../tools/backup/archive/manifest.ts';
import { openTarget } from '../../../tools/backup/archive/open-target.ts';
import type { CreateOptions } from '../../../tools/backup/create-backup.ts';
import type { FollowOptions } from '../../../tools/backup/points/continuous-backup.ts';
import { readClusterId } from '../../../tools/cluster-time.ts';
import { booleanOption, type GlobalOptions, valueOption, YES_OPTION } from '../../args/options.ts';
import { parseDuration } from '../../args/values.ts';
import { confirmChange } from '../../common/confirm.ts';
import { CliError, ExitCode, UsageError, withHints } from '../../common/errors.ts';
import { info, print, printStreamed, warn } from '../../common/output.ts';
import { waitForSignal } from '../../common/stop-signals.ts';
import { byteText, durationText, plural } from '../../render/format.ts';
import { progressLine } from '../../render/progress-line.ts';
import { withClient } from '../with-client.ts';
import { secretOf, withTarget } from './options.ts';
import { summaryOf } from './summary.ts';

const PERCENT = 100;
/** Bounds the memory and the time that a listing of the target takes. */
const MAX_POINTS = 1_000_000;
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

/** With `--no-access`, a backup must be possible while the controller has no majority. */
async function settingsToSave(client: CreateOptions['client'], isOptional: boolean): Promise<Manifest['settings']> {
  const { readSettings } = await import('../../../tools/backup/cluster-settings.ts');
  const { CONTROLLER_TIMEOUT_MS } = await import('../../../tools/backup/points/status-reporter.ts');
  return readSettings(client, isOptional ? { timeoutMs: CONTROLLER_TIMEOUT_MS } : {}).catch((error: unknown) => {
    if (!(error instanceof QuorateError && isOptional)) throw error;
    warn(`the backup will lack the cluster's settings: ${error.message}`);
    return undefined;
  });
}

async function createWithProgress(options: Omit<CreateOptions, 'clock'>): Promise<Manifest> {
  const { createBackup } = await import('../../../tools/backup/create-backup.ts');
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

/** A copy of a cluster, such as staging, must not add a backup that looks like the original's newest. */
async function requireOwner(client: CreateOptions['client'], location: string): Promise<void> {
  const { readOwnerFile, ownedByOther, NOT_OWNER_ADVICE } = await import('../../../tools/backup/points/ownership.ts');
  const owner = await readOwnerFile(await openTarget(location));
  if (owner === null) return;
  const clusterId = await readClusterId(client);
  if (owner.cluster_id !== clusterId)
    throw new CliError(`${location} ${ownedByOther(owner, clusterId)}; ${NOT_OWNER_ADVICE}`);
}

const backedUp = ({ keys, created }: ReturnType<typeof summaryOf>, location: string): string =>
  `backed up ${plural(keys, 'key')} as of ${created} to ${location}`;

function parseSchedule({ interval = '10s', keep = '7d' }: Record<'interval' | 'keep', string | undefined>) {
  const [intervalMs, keepMs] = [parseDuration('--interval', interval), parseDuration('--keep', keep)];
  if (intervalMs < 1_000 || intervalMs > MAX_POINT_INTERVAL_MS)
    throw new UsageError('--interval: must be from 1s to 1d');
  if (keepMs < intervalMs) throw new UsageError('--keep: must be at least --interval');
  if (keepMs / intervalMs > MAX_POINTS)
    throw new UsageError(`--keep: a target holds at most ${MAX_POINTS} restore points; raise --interval`);
  return { intervalMs, keepMs };
}

type FollowFlags = Omit<FollowOptions, 'client' | 'clock' | 'onPoint' | 'onBase' | 'log'>;

/** Describes the restore points that expire because `--keep` is shorter than before, as with `7m` for `7d`. */
async function expiryText({ storage, secret, keepMs }: FollowFlags): Promise<string | null> {
  const { readCatalog } = await import('../../../tools/backup/points/catalog.ts');
  const { readOwnership } = await import('../../../tools/backup/points/ownership.ts');
  const { newest, catalog } = await readOwnership(storage, secret, await readCatalog(storage, secret));
  const formerMs = newest?.point.keep_ms;
  if (newest === null || formerMs === undefined || formerMs <= keepMs) return null;
  const { length } = catalog.entries.filter(({ order }) => order < newest.point.order - keepMs);
  const shorter = `It will keep restore points for ${formatDuration(keepMs)} instead of ${formatDuration(formerMs)}`;
  return `${shorter}. In ${storage.location}, ${length} of ${catalog.entries.length} are older than that, and may be deleted at once.`;
}

async function follow(args: GlobalOptions & { readonly yes: boolean }, options: FollowFlags) {
  // Other commands succeed if their reader has seen enough. A supervisor must restart this one.
  process.stdout.prependListener('error', () => (process.exitCode = ExitCode.Failed));
  const { ContinuousBackup } = await import('../../../tools/backup/points/continuous-backup.ts');
  const run = (client: FollowOptions['client']) =>
    new ContinuousBackup({
      ...options,
      client,
      signal: abortOnSignal(),
      clock: systemClock,
      log: (level, message) => (level === 'warn' ? warn : info)(message),
      onPoint({ id, created, keys, files, had_base: hadBase }, restorable) {
        const bytes = files.reduce((sum, file) => sum + file.bytes, 0);
        const awaited = hadBase ? 'the earlier files have been checked' : 'the full backup is complete';
        const state = restorable ? `${byteText(bytes)} of changes` : `restorable once ${awaited}`;
        const fields = { event: 'point', id, created, keys, stored_bytes: bytes, restorable };
        void printStreamed(args.output, fields, () => `restore point ${created} (${plural(keys, 'key')}, ${state})`);
      },
      onBase(manifest, location) {
        const summary = { event: 'base', location, ...summaryOf(manifest, options.secret !== null) };
        void printStreamed(
          args.output,
          summary,
          () => `${backedUp(summary, location)} (${byteText(summary.stored_bytes)})`,
        );
      },
    }).run();
  const confirmAndRun = async (client: FollowOptions['client']) => {
    await confirmChange(client, args.yes, () => expiryText(options));
    await run(client);
  };
  await withClient(args, confirmAndRun, { followRestore: true });
}

export const backupCreateCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'create <target>',
    'Back up a running cluster as of one instant, or continuously',
    (command) =>
      withTarget(command)
        .option('follow', booleanOption('Keep running, and write a restore point per interval'))
        .option('interval', valueOption('With --follow, the time between restore points (default: 10s)'))
        .option('keep', valueOption('With --follow, how long restore points are kept (default: 7d)'))
        .option('timestamped', booleanOption('Write to a new folder under the target, named after the UTC time'))
        .option('max-pause', valueOption('Longest pause of writes at the start, up to 5s (default: 500ms)'))
        .option('access', booleanOption('Include roles and token hashes (--no-access leaves them out)', true))
        .option('yes', YES_OPTION)
        .example('$0 backup create s3://backups/prod --follow', 'Keep the last week restorable')
        .example('$0 backup create s3://backups/prod --timestamped', 'Add a backup under s3://backups/prod/'),
    async (args) => {
      const startedMs = performance.now();
      const maxPauseMs = args.maxPause === undefined ? undefined : parseDuration('--max-pause', args.maxPause);
      if (args.follow && args.timestamped) throw new UsageError('--timestamped: cannot be used with --follow');
      if (!args.follow && (args.interval ?? args.keep) !== undefined)
        throw new UsageError('--interval and --keep: require --follow');
      const secret = await secretOf(args);
      const target = await openTarget(args.timestamped ? timestamped(args.target) : args.target);
      if (args.follow)
        return follow(args, { ...parseSchedule(args), storage: target, secret, maxPauseMs, access: args.access });
      const { listPointFolders } = await import('../../../tools/backup/points/catalog.ts');
      if ((await listPointFolders(target).catch(() => [])).length > 0)
        throw new CliError(`${target.location} holds restore points; add --follow or --timestamped`);
      const { BackupWriter } = await import('../../../tools/backup/archive/backup-writer.ts');
      await withClient(args, async (client) => {
        if (args.timestamped) await requireOwner(client, args.target);
        const openWriter = () => BackupWriter.open(target, secret);
        const access = args.access ? await withHints(ACCESS_HINTS, () => client.admin.exportAccess()) : null;
        const settings = await withHints(ACCESS_HINTS, () => settingsToSave(client, !args.access));
        const manifest = await createWithProgress({ client, openWriter, maxPauseMs, access, settings });
        const summary = { location: target.location, ...summaryOf(manifest, secret !== null) };
        const { created, keys, bytes } = summary;
        await client.admin
          .request('PUT /v1/admin/last-backup', { created, keys, bytes })
          .catch((error: Error) => warn(`the backup is complete, but monitoring may not show it: ${error.message}`));
        await print(
          args.output,
          summary,
          () =>
            backedUp(summary, target.location) +
            ` (${byteText(summary.stored_bytes)}, ${durationText(performance.now() - startedMs)})`,
        );
      });
    },
  );
