/** `quorate restore`: loads a backup into an empty cluster, or writes part of one to a live cluster. */
import type { Argv } from 'yargs';
import { booleanOption, type GlobalOptions, valueOption, YES_OPTION } from '../../args/options.ts';
import { parseTime } from '../../args/values.ts';
import { CliError, UsageError, withHints } from '../../common/errors.ts';
import { info } from '../../common/output.ts';
import { durationText } from '../../render/format.ts';
import { withProgress } from '../../render/progress-line.ts';
import { withTarget } from './options.ts';
import type { Chosen } from './restore-all.ts';
import { selectionOf, withSelection } from './selection.ts';
import { openBackup, verifyWithProgress } from './verify.ts';

const RERUN = "see 'quorate status', then run the command again";
const HINTS = {
  conflict: "see 'quorate restore --help'",
  unavailable: RERUN,
  no_leader: RERUN,
  outcome_unknown: RERUN,
};

/** @param atMs a Unix time, or null for the newest state */
async function choose(target: string, keyFile: string | undefined, atMs: number | null): Promise<Chosen> {
  const found = await openBackup(target, keyFile);
  if (!('spans' in found)) {
    const { created } = found.manifest;
    if (atMs === null || atMs === Date.parse(created)) return { backup: found, points: null };
    throw new CliError(`${target} has no restore points, only the state of ${created}; omit --at to restore it`);
  }
  const backup = await withProgress('reading restore points', (report) => found.open(atMs, report));
  const { created, cluster_id: clusterId } = backup.point;
  const earlier = durationText(Math.max(0, (atMs ?? Date.now()) - Date.parse(created)));
  const distance = `${earlier} ${atMs === null ? 'ago' : 'before the requested time'}`;
  info(`using the restore point of ${created} (${distance}) of cluster ${clusterId}`);
  return { backup, points: found };
}

export const restoreCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'restore [target]',
    'Restore a backup into an empty cluster, or a prefix or key into a live one',
    (command) =>
      withSelection(withTarget(command), {
        prefix: 'Write the keys with this prefix that differ from the live cluster',
        key: 'Like --prefix, for exactly one key',
      })
        .option('at', valueOption('Use the newest restore point up to an RFC 3339 time, or a duration ago such as 15m'))
        .option('dry-run', booleanOption('Verify the backup and show the differences, but change nothing'))
        .option('exact', booleanOption('With --prefix or --key, also delete keys that were added since'))
        .option('from-other-cluster', booleanOption('Allow --exact with a backup of an unrelated cluster'))
        .option('keep-existing', booleanOption('With --prefix or --key, write only missing keys'))
        .option(
          'again',
          booleanOption('With --prefix or --key, also undo the writes since an earlier run of this restore'),
        )
        .option('access', booleanOption("Add the backup's roles and tokens (--no-access leaves them out)", true))
        .option('settings', booleanOption("Apply the backup's cluster settings (--no-settings leaves them out)", true))
        .option('abort', booleanOption('Discard an unfinished restore and reopen the empty cluster'))
        .option('yes', YES_OPTION)
        .example('$0 restore /backups/monday', 'Restore everything, or complete an interrupted restore')
        .example('$0 restore /backups --at 15m --prefix cfg/ --dry-run', 'Show what has changed since')
        .example('$0 restore /backups --at 15m --prefix cfg/ --exact', 'Undo those changes'),
    async (given) => {
      const args = { ...given, output: given.json ? 'json' : given.output };
      const target = args.target as string | undefined;
      const selection = selectionOf(args);
      if (args.exact && args.keepExisting) throw new UsageError('--exact: cannot be used with --keep-existing');
      const partFlag = (['exact', 'keep-existing', 'again'] as const).find((name) => args[name]);
      if (partFlag && selection === null) throw new UsageError(`--${partFlag}: requires --prefix or --key`);
      if (args.abort) {
        if (target !== undefined || selection !== null)
          throw new UsageError('--abort: takes no target and no --prefix or --key');
        if (args.dryRun || args.at !== undefined) throw new UsageError('--abort: takes no --dry-run and no --at');
        return withHints(HINTS, async () => (await import('./restore-all.ts')).abort(args));
      }
      if (target === undefined) throw new UsageError('missing target: a directory, or s3://bucket/path');
      const chosen = await choose(target, args.keyFile, args.at === undefined ? null : parseTime('--at', args.at));
      await verifyWithProgress(chosen.backup);
      await withHints(HINTS, async () =>
        selection === null
          ? (await import('./restore-all.ts')).restoreAll(args, chosen)
          : (await import('./restore-part.ts')).restorePart(args, chosen, selection),
      );
    },
  );
