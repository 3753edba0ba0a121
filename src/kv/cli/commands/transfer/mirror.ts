/** `quorate mirror`: replicates to another cluster, and manages the checkpoint there. */
import type { Argv } from 'yargs';
import { checkpointKey, isMirrorKey } from '../../../api/data/mirror-keys.ts';
import { QuorateError } from '../../../client/errors.ts';
import type { QuorateClient } from '../../../client/index.ts';
import type { ListedMirror } from '../../../tools/mirror/checkpoint.ts';
import { originOf } from '../../../tools/mirror/error-origin.ts';
import {
  booleanOption,
  ENC_OPTION,
  type GlobalOptions,
  localOptions,
  valueOption,
  YES_OPTION,
} from '../../args/options.ts';
import { parseDuration, parseKey } from '../../args/values.ts';
import { confirmChange, describeCluster } from '../../common/confirm.ts';
import { CliError, reworded, UsageError } from '../../common/errors.ts';
import { print, printAndFail, warn } from '../../common/output.ts';
import { durationText, keyFields, plural, printable, scopeText } from '../../render/format.ts';
import { renderTable } from '../../render/table.ts';
import { withClient } from '../with-client.ts';

const COLUMNS = ['PREFIX', 'STATE', 'COMPLETE UNTIL', 'LAG', 'CONSISTENT', 'READ-ONLY'];

const UNFINISHED =
  "the promotion is not finished; run 'quorate mirror promote' again before applications use the destination";

const STRAYS = 'clients may have written to the destination, so it may differ from the source';
const STRAYS_REMEDY = 'a mirror of this version removes such writes once the destination is upgraded';

interface MirrorArgs extends GlobalOptions {
  readonly to: string;
  readonly 'to-ca': string | undefined;
  readonly 'to-token-file': string | undefined;
  readonly prefix: string | undefined;
  readonly enc: 'utf8' | 'b64url';
}

const checkpoints = () => import('../../../tools/mirror/checkpoint.ts');

/** Connection errors name the flags and variables of the source. */
const aboutDestination = (line: string): string =>
  `destination: ${line}`
    .replaceAll('--endpoints', '--to')
    .replaceAll(/--(ca|token-file)\b/g, '--to-$1')
    .replaceAll(/QUORATE_(CA|TOKEN)/g, 'QUORATE_TO_$1');

/** The source's token is never sent to the destination. */
async function withDestination(args: MirrorArgs, use: (destination: QuorateClient, prefix: Buffer) => Promise<void>) {
  const prefix = Buffer.from(parseKey(args.prefix ?? '', args.enc));
  const flags = { endpoints: args.to, ca: args['to-ca'], 'token-file': args['to-token-file'], session: undefined };
  const env = { QUORATE_CA: process.env['QUORATE_TO_CA'], QUORATE_TOKEN: process.env['QUORATE_TO_TOKEN'] };
  let isReachable = false;
  const run = async (destination: QuorateClient): Promise<void> => {
    await destination.get(checkpointKey(prefix));
    isReachable = true;
    await use(destination, prefix);
  };
  await withClient({ ...args, ...flags, 'cluster-id': undefined }, run, { env }).catch((error) => {
    throw isReachable ? error : reworded(error, aboutDestination);
  });
}

async function printStatus(args: MirrorArgs, found: readonly ListedMirror[], maxLagMs?: number) {
  const { listedStatusOf, mayHaveStrays } = await checkpoints();
  if (found.length === 0) throw new CliError('the destination has no such mirror; check --to and --prefix');
  const mirrors = found.map((mirror) => {
    const { key, key_encoding } = keyFields(mirror.prefix);
    return { prefix: key, prefix_encoding: key_encoding, ...listedStatusOf(mirror, Date.now()) };
  });
  const rows = mirrors.map((mirror, index) => [
    printable(found[index]!.prefix) || '(all keys)',
    mirror.state,
    mirror.complete_until ?? 'incomplete',
    durationText(mirror.lag_ms),
    mirror.consistent ? (mirror.point_in_progress ? 'once promoted' : 'yes') : 'no',
    mirror.read_only ? 'yes' : 'no',
  ]);
  const reasons = found.flatMap(({ checkpoint: { consistent, cursor, copy_from: copyFrom } }) => {
    if (consistent) return [];
    return cursor && copyFrom === null
      ? 'release 0.4.0 has mirrored it, so transactions after COMPLETE UNTIL may be partial'
      : 'a full copy has not finished, so it may lack keys and hold parts of transactions';
  });
  for (const reason of new Set(reasons)) warn(`the destination is not consistent: ${reason}`);
  if (found.some(mayHaveStrays)) warn(`${STRAYS}; ${STRAYS_REMEDY}`);
  if (mirrors.some(({ state }) => state === 'promoting')) warn(UNFINISHED);
  const isLate = maxLagMs !== undefined && mirrors.some(({ lag_ms: lagMs }) => lagMs === null || lagMs > maxLagMs);
  const failure = isLate ? new CliError('a mirror is not within --max-lag; check that its process is running') : null;
  await printAndFail(failure, () => print(args.output, { mirrors }, (colors) => renderTable(colors, COLUMNS, rows)));
}

/** Counts the keys with the prefix, without a mirror's own. */
async function countKeys(client: QuorateClient, prefix: Buffer): Promise<number> {
  let keys = 0;
  for await (const { key } of client.list({ prefix, keysOnly: true, pageSize: 1_000, atomic: false }))
    if (!isMirrorKey(key)) keys++;
  return keys;
}

async function promotionText(mirrors: readonly ListedMirror[]): Promise<string | null> {
  const { statusOf } = await checkpoints();
  const lines = mirrors.flatMap(({ prefix, checkpoint }) => {
    const { consistent, lag_ms: lagMs } = statusOf(checkpoint, Date.now());
    const state = consistent ? `is up to ${durationText(lagMs)} behind` : 'is not consistent';
    return checkpoint.promoted
      ? []
      : `It will permanently stop mirroring the keys ${scopeText(prefix)}. The copy ${state}.`;
  });
  return lines.join('\n') || null;
}

/** After a reset, the mirror accepts any source, so a wrong or empty one would erase the destination. */
async function replacementText(source: QuorateClient, destination: QuorateClient, prefix: Buffer) {
  const found = await (await checkpoints()).listCheckpoints(destination, prefix);
  const isReset = found.some(
    (each) => each.prefix.equals(prefix) && each.checkpoint.owner === null && !each.checkpoint.promoted,
  );
  const keys = isReset ? await countKeys(destination, prefix) : 0;
  if (keys === 0) return null;
  const replacement = `${plural(await countKeys(source, prefix), 'key')} from ${await describeCluster(source)}`;
  return `It will replace ${plural(keys, 'key')} ${scopeText(prefix)} by ${replacement}.`;
}

const subcommands = (command: Argv<MirrorArgs>) =>
  command
    .command(
      'status',
      'Show how current the destination is',
      (sub) => sub.option('max-lag', valueOption('Exit with 1 if the lag is above this, e.g. 1m')),
      (args) => {
        const maxLagMs = args['max-lag'] === undefined ? undefined : parseDuration('--max-lag', args['max-lag']);
        return withDestination(args, async (destination, prefix) =>
          printStatus(args, await (await checkpoints()).listCheckpoints(destination, prefix), maxLagMs),
        );
      },
    )
    .command(
      'promote',
      'Stop mirroring permanently, so that applications can write to the destination',
      (sub) => sub.option('yes', YES_OPTION),
      (args) =>
        withDestination(args, async (destination, prefix) => {
          const { selectMirrors, mayHaveStrays } = await checkpoints();
          const mirrors = await selectMirrors(destination, prefix);
          if (mirrors.some(mayHaveStrays)) warn(STRAYS);
          await confirmChange(destination, args.yes, () => promotionText(mirrors));
          const { promote } = await import('../../../tools/mirror/destination.ts');
          await promote(destination, prefix).catch((error: unknown) => {
            if (error instanceof QuorateError) warn(UNFINISHED);
            throw error;
          });
          await printStatus(args, await selectMirrors(destination, prefix));
        }),
    )
    .command(
      'reset',
      "Let the mirror replace the destination's keys with a full copy",
      (sub) => sub.option('yes', booleanOption('Confirm that keys at the destination may be deleted')),
      (args) =>
        withDestination(args, async (destination, prefix) => {
          const { requireNoOverlap, reset, selectMirrors } = await checkpoints();
          await requireNoOverlap(destination, prefix);
          if (!args.yes && !process.stdin.isTTY)
            throw new UsageError('the mirror will delete keys that the source lacks; confirm with --yes');
          await confirmChange(destination, args.yes, async () => {
            const keys = plural(await countKeys(destination, prefix), 'key');
            return `It will let a mirror overwrite or delete ${keys} ${scopeText(prefix)}.`;
          });
          await reset(destination, prefix);
          await printStatus(args, await selectMirrors(destination, prefix));
        }),
    );

const RUN_OPTIONS = localOptions({
  once: booleanOption('Exit when the destination has caught up'),
  'max-pause': valueOption("Longest pause of the source's writes per point, up to 5s (default: 500ms)"),
  'metrics-listen': valueOption('Serve Prometheus metrics at this HOST:PORT'),
  yes: YES_OPTION,
});

export const mirrorCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'mirror',
    'Replicate keys to another cluster',
    (command) =>
      subcommands(
        command
          .option('to', { ...valueOption('Comma-separated node URLs of the destination'), demandOption: true })
          .option('to-ca', valueOption('CA certificate file of the destination (env: QUORATE_TO_CA)'))
          .option('to-token-file', valueOption('File with a token for the destination (or set QUORATE_TO_TOKEN)'))
          .option('prefix', valueOption('Mirror only keys with this prefix'))
          .option('enc', ENC_OPTION),
      ).options(RUN_OPTIONS),
    async (args) => {
      const maxPauseMs = args.maxPause === undefined ? undefined : parseDuration('--max-pause', args.maxPause);
      const { runMirror } = await import('./run-mirror.ts');
      await withDestination(args, (destination, prefix) =>
        withClient(args, async (source) => {
          await confirmChange(destination, args.yes, () => replacementText(source, destination, prefix));
          await runMirror({ source, destination, prefix, maxPauseMs }, args).catch((error) => {
            const isDestinations = error.code === 'unauthenticated' && originOf(error) === 'destination';
            throw isDestinations ? reworded(error, aboutDestination) : error;
          });
        }),
      );
    },
  );
