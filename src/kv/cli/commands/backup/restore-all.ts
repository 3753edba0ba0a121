/** `quorate restore` without a selection: loads a backup into an empty cluster, and reports what it leaves out. */
import { resolve } from 'node:path';
import type { TokenView } from '../../../api/index.ts';
import type { QuorateClient } from '../../../client/index.ts';
import type { BackupReader, Restorable } from '../../../tools/backup/archive/backup-reader.ts';
import { targetOfBase } from '../../../tools/backup/archive/list-backups.ts';
import { openTarget } from '../../../tools/backup/archive/open-target.ts';
import { planSettings, type SettingChange } from '../../../tools/backup/cluster-settings.ts';
import type { PointReader } from '../../../tools/backup/points/point-reader.ts';
import type { RestorePoints } from '../../../tools/backup/points/restore-points.ts';
import { type RemainingAccess, remainingAccess } from '../../../tools/backup/restore-access.ts';
import {
  abortRestore,
  checkLimits,
  type RestoreOptions,
  restorableKeys,
  restoreCluster,
} from '../../../tools/backup/restore-cluster.ts';
import type { GlobalOptions } from '../../args/options.ts';
import { confirmChange } from '../../common/confirm.ts';
import { print, warn } from '../../common/output.ts';
import { poll } from '../../common/poll.ts';
import { withAccess } from '../../render/access.ts';
import { keyFields, keyLines, plural, printable } from '../../render/format.ts';
import { withProgress } from '../../render/progress-line.ts';
import { withClient } from '../with-client.ts';
import { findPoints, secretOf } from './options.ts';
import { settingLines, settingsQuestion, settingWarnings } from './settings-text.ts';

type Arguments = GlobalOptions & {
  access: boolean;
  settings: boolean;
  dryRun: boolean;
  yes: boolean;
  keyFile: string | undefined;
};

/** A verified backup, and the restore points from which it was chosen. */
export type Chosen =
  | { readonly backup: PointReader; readonly points: RestorePoints }
  | { readonly backup: BackupReader; readonly points: null };

const pollRestore: RestoreOptions['poll'] = (options) =>
  poll({
    ...options,
    onStall: ({ phase }) => warn(`the restore is still ${phase}; see 'quorate status' for shards without a leader`),
  });

/** Finds the backup among restore points, also if the user has named the folder of a base. Null for a single backup. */
async function locate(args: Arguments, { backup, points }: Chosen) {
  if (points !== null) return { points, point: backup.point };
  const { location, manifest } = backup;
  const folder = location.startsWith('s3://') ? location.replace(/\/+$/, '') : resolve(location);
  const target = targetOfBase(folder);
  const found = target && (await findPoints(await openTarget(target), await secretOf(args)));
  const order = Number(/(\d+)-\w+$/.exec(folder)?.[1]);
  return found ? { points: found, point: { order, cluster_id: manifest.cluster_id } } : null;
}

/** Resolves to null if there are no roles and tokens to restore, or no restore points to check them against. */
async function checkAccess(args: Arguments, chosen: Chosen): Promise<RemainingAccess | null> {
  const saved = chosen.backup.manifest.access;
  if (!args.access || saved === null || saved.roles.length + saved.tokens.length === 0) return null;
  const found = await locate(args, chosen);
  if (found === null) return null;
  return withProgress('checking for revocations', (report) =>
    remainingAccess(found.points, found.point, saved, report),
  );
}

function accessWarnings({ narrowed, newer, doubts }: RemainingAccess): string[] {
  const named = ({ name, id }: TokenView): string => `the token ${name} (${id})`;
  return [
    ...[...narrowed.roles.map((name) => `the role ${name}`), ...narrowed.tokens.map(named)].map(
      (subject) => `${subject} lost rights after this point, and does not get them back`,
    ),
    ...newer.map((token) => `${named(token)} was created after this point, and is not restored`),
    ...doubts.map(
      (doubt) => `a revocation may have been missed, so review the tokens: ${printable(Buffer.from(doubt))}`,
    ),
  ];
}

function leftOut({ leased: { records, leases, keys, sample } }: Restorable) {
  const title = `left out ${plural(leases, 'lease')} with ${plural(keys, 'key or lock', 'keys and locks')}`;
  return {
    fields: { leases, keys, sample: sample.map(keyFields) },
    lines: records === 0 ? [] : [`${title}; clients must acquire them again`, ...keyLines(sample, keys)],
  };
}

/** Resolves to null if the backup has no settings, or they are not wanted. */
async function settingsOf(
  args: Arguments,
  client: QuorateClient,
  { manifest }: Restorable,
): Promise<SettingChange[] | null> {
  return args.settings && manifest.settings ? planSettings(client, manifest.settings) : null;
}

function changeText(
  backup: Restorable,
  access: Restorable['manifest']['access'],
  settings: readonly SettingChange[] | null,
): string {
  const { cluster_id: origin, created } = backup.manifest;
  const keys = `${plural(restorableKeys(backup), 'key')} of cluster ${origin} as of ${created}`;
  const added =
    access && `It also adds ${plural(access.roles.length, 'role')} and ${plural(access.tokens.length, 'token')}.`;
  return [
    `If the cluster is empty, it will be closed to clients until it has loaded ${keys}.`,
    ...(added ? [added] : []),
    ...settingsQuestion(settings),
  ].join(' ');
}

export async function restoreAll(args: Arguments, chosen: Chosen): Promise<void> {
  const { backup } = chosen;
  const { created } = backup.manifest;
  const remaining = await checkAccess(args, chosen);
  const withdrawn = remaining?.withdrawn ?? { roles: [], tokens: [] };
  const warnings = remaining === null ? [] : accessWarnings(remaining);
  if (args.settings && backup.manifest.settings === undefined)
    warnings.push("the backup has no cluster settings; set them again with 'quorate settings' and 'quorate balance'");
  const { fields, lines } = leftOut(backup);
  const common = { created, left_out: fields, warnings };
  if (args.dryRun) {
    const { shards, settings } = await withClient(args, async (client) => {
      await checkLimits(backup, client);
      const { shards } = await client.admin.request('GET /v1/cluster', {});
      return { shards, settings: await settingsOf(args, client, backup) };
    });
    warnings.push(...settingWarnings(settings));
    if (shards.some((shard) => shard.keys))
      warnings.push('the cluster is not empty, so it accepts only a restore with --prefix or --key');
    const keys = restorableKeys(backup);
    const text = [
      `would restore ${plural(keys, 'key')} as of ${created}`,
      ...lines,
      ...settingLines(settings, true),
    ].join('\n');
    await print(args.output, { dry_run: true, keys, ...common, settings, withdrawn }, (colors) =>
      withAccess(colors, text, withdrawn),
    );
  } else {
    const options = { poll: pollRestore, access: args.access ? (remaining?.access ?? backup.manifest.access) : null };
    const view = await withClient(args, async (client) => {
      const settings = await settingsOf(args, client, backup);
      await confirmChange(client, args.yes, () => changeText(backup, options.access, settings));
      const restored = await withProgress('restoring', (onProgress) =>
        restoreCluster(backup, { ...options, settings, client, onProgress }),
      );
      return { ...restored, settings };
    });
    warnings.push(...settingWarnings(view.settings));
    const access = view.access && {
      roles: [...view.access.roles, ...withdrawn.roles],
      tokens: [...view.access.tokens, ...withdrawn.tokens],
    };
    for (const { name } of access?.roles.filter(({ outcome }) => outcome === 'kept') ?? [])
      warnings.push(
        `the cluster's role ${name} is in use and was kept; restored tokens have its grants instead of the backup's`,
      );
    if (remaining === null && access?.tokens.some(({ outcome }) => outcome === 'added'))
      warnings.push('a single backup does not show which tokens were revoked after it, so review the tokens');
    const summary = `restored ${plural(view.keys, 'key')} as of ${created}, at revision ${view.revision}`;
    await print(args.output, { ...view, ...common, access }, (colors) =>
      withAccess(colors, [colors.green(summary), ...lines, ...settingLines(view.settings, false)].join('\n'), access),
    );
  }
  for (const warning of warnings) warn(warning);
}

export async function abort(args: Arguments): Promise<void> {
  const view = await withClient(args, async (client) => {
    await confirmChange(client, args.yes, async () => {
      const { restore } = await client.admin.request('GET /v1/admin/restore', {});
      if (restore?.phase !== 'closing' && restore?.phase !== 'loading') return null;
      return `It will delete what has been loaded of the ${plural(restore.keys, 'key')} of backup ${restore.backup}.`;
    });
    return abortRestore({ client, poll: pollRestore });
  });
  await print(args.output, view, () => `aborted the restore of backup ${view.backup}; the cluster is open`);
}
