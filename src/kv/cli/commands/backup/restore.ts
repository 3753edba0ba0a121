/** `quorate restore`: loads a backup into an empty cluster, or writes part of one to a live cluster. */
import type { Argv } from 'yargs';
import type { Restorable } from '../../../tools/backup/archive/backup-reader.js';
import type { RestoreOptions } from '../../../tools/backup/restore-cluster.js';
import { booleanOption, ENC_OPTION, type GlobalOptions, valueOption } from '../../args/options.js';
import { parseKey, parseTime } from '../../args/values.js';
import { CliError, UsageError, withHints } from '../../common/errors.js';
import { info, print, warn } from '../../common/output.js';
import { poll } from '../../common/poll.js';
import { withAccess } from '../../render/access.js';
import { durationText, keyFields, plural, printable } from '../../render/format.js';
import { withClient } from '../with-client.js';
import { withTarget } from './options.js';
import { openBackup, verifyWithProgress, withProgress } from './verify.js';

const RERUN = "see 'quorate status', then run the command again";
const HINTS = {
  conflict: "see 'quorate restore --help'",
  unavailable: RERUN,
  no_leader: RERUN,
  outcome_unknown: RERUN,
};

const pollRestore: RestoreOptions['poll'] = (options) =>
  poll({
    ...options,
    onUpdate: () => undefined,
    onStall: ({ phase }) => warn(`the restore is still ${phase}; see 'quorate status' for shards without a leader`),
  });

async function restoreAll(args: GlobalOptions, backup: Restorable, access: boolean): Promise<void> {
  const { restoreCluster } = await import('../../../tools/backup/restore-cluster.js');
  const view = await withProgress('restoring', (onProgress) =>
    withClient(args, (client) => restoreCluster(backup, { client, poll: pollRestore, onProgress, access })),
  );
  const summary = `restored ${plural(view.keys, 'key')} as of ${backup.manifest.created}, at revision ${view.revision}`;
  await print(args.output, { ...view, created: backup.manifest.created }, (colors) =>
    withAccess(colors, colors.green(summary), view.access),
  );
  for (const { name } of view.access?.roles.filter(({ outcome }) => outcome === 'kept') ?? []) {
    warn(`the cluster's role ${name} is in use and was kept; restored tokens have its grants instead of the backup's`);
  }
}

async function previewAll(args: GlobalOptions, { manifest: { created, shards } }: Restorable): Promise<void> {
  const view = await withClient(args, (client) => client.request('GET /v1/cluster', {}));
  const keys = shards.reduce((sum, shard) => sum + shard.keys, 0);
  if (view.shards.some((shard) => shard.keys))
    warn('the cluster is not empty, so it accepts only a restore with --prefix');
  await print(
    args.output,
    { dry_run: true, created, keys },
    () => `would restore ${plural(keys, 'key')} as of ${created}`,
  );
}

async function restorePart(
  args: GlobalOptions & { keepExisting: boolean; dryRun: boolean },
  backup: Restorable,
  prefix: Uint8Array,
) {
  const { Preview, restorePrefix } = await import('../../../tools/backup/restore-prefix.js');
  const { keepExisting, dryRun } = args;
  const { created } = backup.manifest;
  const { counts, preview } = await withProgress(dryRun ? 'comparing' : 'restoring', (onProgress) =>
    withClient(args, async (client) => {
      const preview = dryRun ? new Preview(client) : undefined;
      const options = { client, prefix, keepExisting, monotonicMs: () => performance.now(), onProgress };
      return { counts: await restorePrefix(backup, options, preview), preview };
    }),
  );
  const [restored, kept, skipped] = dryRun ? ['would restore', 'keep', 'skip'] : ['restored', 'kept', 'skipped'];
  const parts = [`${restored} ${plural(counts.restored, 'key')} as of ${created}`];
  if (counts.kept > 0) parts.push(`${kept} ${plural(counts.kept, 'existing key')}`);
  if (counts.expired > 0) parts.push(`${skipped} ${plural(counts.expired, 'expired key')}`);
  if (counts.leased) parts.push(`${skipped} ${plural(counts.leased, 'key')} with a lease`);
  if (preview === undefined)
    return print(args.output, { ...counts, created }, (colors) => colors.green(parts.join(', ')));
  const fields: Record<string, unknown> = { dry_run: true, ...counts, created };
  const lines = [parts.join(', ')];
  for (const action of ['create', 'overwrite'] as const) {
    const { count, sample } = preview[action];
    sample.sort(Buffer.compare);
    fields[action] = { count, sample: sample.map(keyFields) };
    lines.push(`would ${action} ${plural(count, 'key')}`, ...sample.map((key) => `  ${printable(key)}`));
    if (count > sample.length) lines.push('  ...');
  }
  await print(args.output, fields, () => lines.join('\n'));
}

/** @param atMs a Unix time, or null for the newest state */
async function openVerified(target: string, keyFile: string | undefined, atMs: number | null): Promise<Restorable> {
  const found = await openBackup(target, keyFile);
  const backup = 'spans' in found ? await found.open(atMs) : found;
  const { created } = backup.manifest;
  if ('point' in backup) {
    const earlier = durationText(Math.max(0, (atMs ?? Date.now()) - Date.parse(created)));
    const distance = `${earlier} ${atMs === null ? 'ago' : 'before the requested time'}`;
    info(`using the restore point of ${created} (${distance}) of cluster ${backup.point.cluster_id}`);
  } else if (atMs !== null && atMs !== Date.parse(created)) {
    throw new CliError(`${target} has no restore points, only the state of ${created}; omit --at to restore it`);
  }
  await verifyWithProgress(backup);
  return backup;
}

async function abort(args: GlobalOptions): Promise<void> {
  const { abortRestore } = await import('../../../tools/backup/restore-cluster.js');
  const view = await withClient(args, (client) => abortRestore({ client, poll: pollRestore }));
  await print(args.output, view, () => `aborted the restore of backup ${view.backup}; the cluster is open`);
}

export const restoreCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'restore [target]',
    'Restore a backup into an empty cluster, or a prefix into a live one',
    (command) =>
      withTarget(command)
        .option('at', valueOption('Use the newest restore point up to an RFC 3339 time, or a duration ago such as 15m'))
        .option('dry-run', booleanOption('Verify the backup and show what would be written, but change nothing'))
        .option('prefix', valueOption('Write only the keys with this prefix; the cluster need not be empty'))
        .option('enc', ENC_OPTION)
        .option('keep-existing', booleanOption('With --prefix, do not overwrite keys that exist'))
        .option('access', booleanOption("Add the backup's roles and tokens (--no-access leaves them out)", true))
        .option('abort', booleanOption('Discard an unfinished restore and reopen the empty cluster'))
        .example('$0 restore /backups/monday', 'Restore everything, or complete an interrupted restore')
        .example('$0 restore /backups --at 15m --prefix users/ --keep-existing', 'Bring back deleted keys'),
    async (args) => {
      const { keepExisting } = args;
      const target = args.target as string | undefined;
      const prefix = args.prefix === undefined ? null : parseKey(args.prefix, args.enc);
      if (keepExisting && prefix === null) throw new UsageError('--keep-existing: requires --prefix');
      if (args.abort) {
        if (target !== undefined || prefix !== null) throw new UsageError('--abort: takes no target and no --prefix');
        if (args.dryRun || args.at !== undefined) throw new UsageError('--abort: takes no --dry-run and no --at');
        return withHints(HINTS, () => abort(args));
      }
      if (target === undefined) throw new UsageError('missing target: a directory, or s3://bucket/path');
      const backup = await openVerified(
        target,
        args.keyFile,
        args.at === undefined ? null : parseTime('--at', args.at),
      );
      await withHints(HINTS, () => {
        if (prefix) return restorePart(args, backup, prefix);
        return args.dryRun ? previewAll(args, backup) : restoreAll(args, backup, args.access);
      });
    },
  );
