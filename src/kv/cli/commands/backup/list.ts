/** `quorate backup list`: shows the backups at and below a location, without a cluster. */
import type { Argv } from 'yargs';
import type { FoundBackup } from '../../../tools/backup/archive/list-backups.ts';
import { openTarget } from '../../../tools/backup/archive/open-target.ts';
import type { GlobalOptions } from '../../args/options.ts';
import { type Colors, info, print, warn } from '../../common/output.ts';
import { byteText, countText, plural, printable } from '../../render/format.ts';
import { numeric, renderTable } from '../../render/table.ts';
import { findPoints, secretOf, withTarget } from './options.ts';
import { summaryOf, timelineLines, timelineOf } from './summary.ts';

const COLUMNS = ['LOCATION', 'CREATED', numeric('KEYS'), numeric('STORED'), 'ENCRYPTED', 'STATE'];

function fieldsOf({ location, state, problem, created, storedBytes, encrypted, manifest }: FoundBackup) {
  const { id = null, cluster_id = null, keys = null, bytes = null } = manifest ? summaryOf(manifest, false) : {};
  const contents = { id, cluster_id, keys, bytes, stored_bytes: storedBytes, encrypted };
  return { location, complete: state === 'complete', state, problem, created, ...contents };
}

function row(colors: Colors, backup: ReturnType<typeof fieldsOf>): string[] {
  const { location, created, keys, stored_bytes: storedBytes, encrypted, state, problem } = backup;
  return [
    printable(Buffer.from(location)),
    created ?? '-',
    countText(keys),
    byteText(storedBytes),
    encrypted === null ? '-' : encrypted ? 'yes' : 'no',
    problem === null ? state : colors.yellow(`${state}: ${printable(Buffer.from(problem))}`),
  ];
}

/** A backup that the key does not open is listed as complete, which must not pass for proof that the key is right. */
function warnOfOtherKeys(found: readonly FoundBackup[]): void {
  const encrypted = found.filter((backup) => backup.encrypted);
  const unopened = encrypted.filter(({ manifest }) => manifest === null).length;
  if (unopened === 0) return;
  warn(`the key cannot decrypt ${unopened} of ${encrypted.length} encrypted backups; their files were not checked`);
}

export const backupListCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'list <target>',
    'List the backups and restorable times at a location; needs no cluster',
    (command) => withTarget(command).example('$0 backup list s3://backups/prod', 'List timestamped backups in S3'),
    async (args) => {
      const { clustersIn, listBackups, targetOfBase } = await import('../../../tools/backup/archive/list-backups.ts');
      const secret = await secretOf(args);
      const storage = await openTarget(args.target);
      const found = await listBackups(storage, secret);
      const points = await findPoints(storage, secret);
      const timeline = points && timelineOf(points.spans);
      const unrestorable = points?.catalog.entries.filter(({ span }) => span === null).length ?? 0;
      if (points?.catalog.entries.at(-1)?.chain.base === null)
        warn("the newest points await their full backup, or lack a file; see 'quorate backup verify'");
      for (const target of new Set(points ? [] : found.flatMap(({ location }) => targetOfBase(location) ?? [])))
        if (target === storage.location) warn('the restore points of this continuous backup are missing');
        else info(`${printable(Buffer.from(target))} is a continuous backup; list it to see its restore points`);
      if (points?.catalog.entries.some(({ chain, span }) => chain.base !== null && span === null))
        warn("some restore points are corrupt, and are not listed as restorable; see 'quorate backup verify'");
      const { readOwnerFile } = await import('../../../tools/backup/points/ownership.ts');
      const owner = points && ((await readOwnerFile(storage, warn))?.cluster_id ?? null);
      if (secret !== null) warnOfOtherKeys(found);
      else if (points !== null && found.some(({ encrypted }) => encrypted))
        warn('without --key-file, a full backup that lacks files goes unnoticed, and its points count as restorable');
      const backups = found.map(fieldsOf);
      const newest = backups.findLast(({ complete }) => complete)?.location ?? null;
      await print(
        args.output,
        { backups, newest, ...(timeline && { owner, ...timeline, unrestorable_points: unrestorable }) },
        async (colors) => {
          if (backups.length === 0) return `no backups in ${args.target}`;
          // A copy of a cluster may have inherited its scheduled backups, so the newest one may be the copy's.
          const isMixed = clustersIn(found) > 1;
          const rows = backups.map((backup) => [
            ...row(colors, backup),
            ...(isMixed ? [backup.cluster_id ?? '-'] : []),
          ]);
          const table = await renderTable(colors, isMixed ? [...COLUMNS, 'CLUSTER'] : COLUMNS, rows);
          const ownerLine = owner ? [`owner       cluster ${owner}`] : [];
          const lostLine =
            unrestorable > 0
              ? [colors.yellow(`left out    ${plural(unrestorable, 'restore point')} that cannot be restored`)]
              : [];
          return [table, ...(timeline ? ['', ...ownerLine, ...timelineLines(colors, timeline), ...lostLine] : [])].join(
            '\n',
          );
        },
      );
    },
  );
