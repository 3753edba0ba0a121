/** `quorate restore` with `--prefix` or `--key`: undoes the differences in a live cluster, and names the keys. */

import type { QuorateClient } from '../../../client/index.ts';
import { isOfAncestor } from '../../../tools/backup/ancestry.ts';
import type { Selection } from '../../../tools/backup/archive/name-range.ts';
import {
  type Difference,
  type PrefixCounts,
  type PrefixOptions,
  restorePrefix,
  type SkipReason,
} from '../../../tools/backup/restore-prefix.ts';
import { readClusterId } from '../../../tools/cluster-time.ts';
import type { GlobalOptions } from '../../args/options.ts';
import { confirmChange } from '../../common/confirm.ts';
import { CliError } from '../../common/errors.ts';
import { printWithLists, SpooledList } from '../../common/long-lists.ts';
import { info, print, printAndFail, warn } from '../../common/output.ts';
import { keyFields, keyLines, plural, printable, scopeText } from '../../render/format.ts';
import { withStatus } from '../../render/progress-line.ts';
import { withClient } from '../with-client.ts';
import { openJournal } from './journal.ts';
import type { Chosen } from './restore-all.ts';

/** For each finding, in the table format. */
const KEYS_SHOWN = 100;

type Finding = Difference | SkipReason;
type Arguments = GlobalOptions &
  Readonly<Record<'keepExisting' | 'exact' | 'dryRun' | 'fromOtherCluster' | 'again' | 'yes', boolean>> & {
    readonly at: string | undefined;
  };

function summaryOf({ dryRun, exact }: Arguments, counts: PrefixCounts, created: string): string {
  const [restored, deleted, kept, skipped] = dryRun
    ? ['would restore', 'delete', 'keep', 'skip']
    : ['restored', 'deleted', 'kept', 'skipped'];
  const parts = [`${restored} ${plural(counts.restored, 'key')} as of ${created}`];
  if (exact) parts.push(`${deleted} ${plural(counts.deleted, 'key')}`);
  if (counts.kept > 0) parts.push(`${kept} ${plural(counts.kept, 'existing key')}`);
  if (counts.diverged > 0) parts.push(`${skipped} ${plural(counts.diverged, 'key')} of logs that differ`);
  if (counts.expired > 0) parts.push(`${skipped} ${plural(counts.expired, 'expired key')}`);
  if (counts.leased > 0) parts.push(`${skipped} ${plural(counts.leased, 'key')} with a lease`);
  if (counts.conflict > 0) parts.push(`${skipped} ${plural(counts.conflict, 'key')} that changed meanwhile`);
  return parts.join(', ') + (counts.unchanged > 0 ? `; ${plural(counts.unchanged, 'key')} did not differ` : '');
}

function findingLines(args: Arguments, counts: PrefixCounts, samples: Map<Finding, Buffer[]>) {
  const { exact, keepExisting, dryRun } = args;
  // After a restore, a bare "missing" would read as if the keys were still missing.
  const when = dryRun ? '' : ' before this restore';
  const titles: [Finding, string][] = [
    ['missing', `missing${when}`],
    ...(keepExisting ? [] : [['changed', `changed${when}`] as [Finding, string]]),
    ['kept', `kept because ${keepExisting ? 'of --keep-existing' : 'a log and its consumers never go back'}`],
    ['diverged', 'skipped because the cluster has other entries in a log of that name'],
    ['added', exact ? `added${when || ' since'}` : 'added since, and kept without --exact'],
    ['expired', "skipped because the backup's value has expired"],
    ['leased', 'skipped because of a lease, then or now'],
    ['conflict', 'skipped because of a write since the restore first ran'],
  ];
  return titles.flatMap(([finding, title]) => {
    const [count, sample] = [counts[finding], samples.get(finding)];
    return sample ? [`${title}: ${plural(count, 'key')}`, ...keyLines(sample, count, '; --json lists all')] : [];
  });
}

/** With the backup of an unrelated cluster, every live key counts as added since, and `--exact` would delete them all. */
async function checkOrigin(
  args: Arguments,
  client: QuorateClient,
  clusterId: string,
  { backup, points }: Chosen,
): Promise<void> {
  const origin = backup.manifest.cluster_id;
  if (origin === clusterId) return;
  const problem = `the backup is of cluster ${origin}, not of this one (${clusterId})`;
  if (!args.exact || args.fromOtherCluster || (await isOfAncestor(client, backup, points))) return warn(problem);
  const advice = 'check the target and --endpoints, or add --from-other-cluster';
  const rejection = `${problem} or a known ancestor, and --exact deletes the keys that are not in the backup; ${advice}`;
  if (!args.dryRun) throw new CliError(rejection);
  warn(rejection);
}

/** Returns null if nothing would change. */
function changeText({ kind, bytes }: Selection, { restored, deleted, missing }: PrefixCounts, created: string) {
  if (restored + deleted === 0) return null;
  const scope = kind === 'key' ? `for the key "${printable(bytes)}"` : scopeText(bytes);
  const amounts = `create ${missing}, overwrite ${restored - missing} and delete ${plural(deleted, 'key')}`;
  return `It will ${amounts} ${scope}, to return to the state of ${created}.`;
}

export async function restorePart(args: Arguments, chosen: Chosen, selection: Selection): Promise<void> {
  const { backup } = chosen;
  const { keepExisting, exact, dryRun, output } = args;
  const { created } = backup.manifest;
  const samples = new Map<Finding, Buffer[]>();
  const differences = { missing: new SpooledList(), changed: new SpooledList(), added: new SpooledList() };
  const skipped = new SpooledList();
  const onKey = (finding: Finding, key: Buffer): void => {
    const sample = samples.get(finding) ?? [];
    if (sample.length < KEYS_SHOWN) samples.set(finding, [...sample, Buffer.from(key)]);
    if (output === 'table') return;
    if (finding in differences) differences[finding as Difference].add(keyFields(key));
    else skipped.add({ ...keyFields(key), reason: finding });
  };
  const counts = await withClient(args, async (client) => {
    const clusterId = await readClusterId(client);
    await checkOrigin(args, client, clusterId, chosen);
    const identity = [clusterId, selection.kind, selection.bytes.toString('hex'), exact, keepExisting];
    await using journal = await openJournal(identity, backup, args);
    if (journal.hasBaseline) {
      info(
        `this restore first ran at ${journal.firstRun!.started}; keys that were written or deleted since stay as they are, unless you pass --again`,
      );
    }
    const run = (options: Pick<PrefixOptions, 'dryRun' | 'onKey'>) =>
      withStatus(null, (show) => {
        const onProgress = ({ listed, saved, restored, deleted }: PrefixCounts): void => {
          const written = options.dryRun ? '' : `; written: ${restored + deleted}`;
          show(`keys read: ${listed} live, ${saved} from the backup${written}`);
        };
        const monotonicMs = () => performance.now();
        return restorePrefix(backup, {
          client,
          selection,
          keepExisting,
          exact,
          journal,
          monotonicMs,
          onProgress,
          ...options,
        });
      });
    await confirmChange(client, args.yes || dryRun, async () =>
      changeText(selection, await run({ dryRun: true }), created),
    );
    return await run({ dryRun, onKey });
  });
  if (counts.saved === 0) {
    const problem = `the backup has no ${selection.kind === 'key' ? 'such key' : 'key with this prefix'} as of ${created}`;
    if (exact || (dryRun && counts.added > 0)) warn(problem);
    else throw new CliError(problem + (counts.added > 0 ? '; --exact deletes what was added since' : ''));
  }
  const { restored, deleted, unchanged, kept, diverged, expired, leased, conflict } = counts;
  const fields = { dry_run: dryRun, created, restored, deleted, unchanged, kept, diverged, expired, leased, conflict };
  const problem = `${plural(diverged, 'key')} cannot be restored, because a log never uses a position twice; to read such a log, restore the backup into an empty cluster`;
  await printAndFail(diverged === 0 ? null : new CliError(problem), () => {
    if (output !== 'table') return printWithLists(output, fields, { ...differences, skipped });
    return print(output, fields, ({ green, yellow }) => {
      const summary = (conflict + kept + diverged > 0 ? yellow : green)(summaryOf(args, counts, created));
      return [summary, ...findingLines(args, counts, samples)].join('\n');
    });
  });
}
