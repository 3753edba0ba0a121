/** `quorate restore`: loads a backup into an empty cluster, or writes part of one to a live cluster. */
import type { Argv } from 'yargs';
import type { BackupReader } from '../../../tools/backup/archive/backup-reader.js';
import type { RestoreOptions } from '../../../tools/backup/restore-cluster.js';
import { booleanOption, ENC_OPTION, type GlobalOptions, valueOption } from '../../args/options.js';
import { parseKey } from '../../args/values.js';
import { UsageError, withHints } from '../../common/errors.js';
import { print, warn } from '../../common/output.js';
import { poll } from '../../common/poll.js';
import { withAccess } from '../../render/access.js';
import { plural } from '../../render/format.js';
import { withClient } from '../with-client.js';
import { withTarget } from './options.js';
import { openVerified, withProgress } from './verify.js';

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

async function restoreAll(args: GlobalOptions, backup: BackupReader, access: boolean): Promise<void> {
  const { restoreCluster } = await import('../../../tools/backup/restore-cluster.js');
  const view = await withProgress('restoring', (onProgress) =>
    withClient(args, (client) => restoreCluster(backup, { client, poll: pollRestore, onProgress, access })),
  );
  const summary = `restored ${plural(view.keys, 'key')} as of ${backup.manifest.created}, at revision ${view.revision}`;
  await print(args.output, view, (colors) => withAccess(colors, colors.green(summary), view.access));
  for (const { name } of view.access?.roles.filter(({ outcome }) => outcome === 'kept') ?? []) {
    warn(`the cluster's role ${name} is in use and was kept; restored tokens have its grants instead of the backup's`);
  }
}

async function restorePart(args: GlobalOptions, backup: BackupReader, prefix: Uint8Array, keepExisting: boolean) {
  const { restorePrefix } = await import('../../../tools/backup/restore-prefix.js');
  const counts = await withProgress('restoring', (onProgress) =>
    withClient(args, (client) =>
      restorePrefix(backup, { client, prefix, keepExisting, monotonicMs: () => performance.now(), onProgress }),
    ),
  );
  const parts = [`restored ${plural(counts.restored, 'key')} as of ${backup.manifest.created}`];
  if (counts.kept > 0) parts.push(`kept ${plural(counts.kept, 'existing key')}`);
  if (counts.expired > 0) parts.push(`skipped ${plural(counts.expired, 'expired key')}`);
  if (counts.leased) parts.push(`skipped ${plural(counts.leased, 'key')} with a lease`);
  await print(args.output, counts, (colors) => colors.green(parts.join(', ')));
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
        .option('prefix', valueOption('Write only the keys with this prefix; the cluster need not be empty'))
        .option('enc', ENC_OPTION)
        .option('keep-existing', booleanOption('With --prefix, do not overwrite keys that exist'))
        .option('access', booleanOption("Add the backup's roles and tokens (--no-access leaves them out)", true))
        .option('abort', booleanOption('Discard an unfinished restore and reopen the empty cluster'))
        .example('$0 restore /backups/monday', 'Restore everything, or complete an interrupted restore')
        .example('$0 restore /backups/monday --prefix users/ --keep-existing', 'Bring back deleted keys'),
    async (args) => {
      const { keepExisting } = args;
      const target = args.target as string | undefined;
      const prefix = args.prefix === undefined ? null : parseKey(args.prefix, args.enc);
      if (keepExisting && prefix === null) throw new UsageError('--keep-existing: requires --prefix');
      if (args.abort) {
        if (target !== undefined || prefix !== null) throw new UsageError('--abort: takes no target and no --prefix');
        return withHints(HINTS, () => abort(args));
      }
      if (target === undefined) throw new UsageError('missing target: a directory, or s3://bucket/path');
      const backup = await openVerified(target, args.keyFile);
      await withHints(HINTS, () =>
        prefix ? restorePart(args, backup, prefix, keepExisting) : restoreAll(args, backup, args.access),
      );
    },
  );
