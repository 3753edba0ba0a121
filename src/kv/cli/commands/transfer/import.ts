/** `quorate import`: stores the keys of an export, of etcd or of a running Redis. */

import type { Argv } from 'yargs';
import { VALUE_BYTES_DEFAULT } from '../../../api/limits/cluster-limits.ts';
import type { QuorateClient } from '../../../client/index.ts';
import { readClusterTime } from '../../../tools/cluster-time.ts';
import { DestinationLimits } from '../../../tools/destination-limits.ts';
import { BulkWriter } from '../../../tools/import/bulk-writer.ts';
import { ExpiredItems } from '../../../tools/import/expired-items.ts';
import type { InputItem } from '../../../tools/import/import-formats.ts';
import type { RedisConnection, RedisSource } from '../../../tools/import/redis-connection.ts';
import type { Destination } from '../../../tools/import/redis-reader.ts';
import { SkippedKeys } from '../../../tools/import/skipped-keys.ts';
import { rewindingWrites } from '../../../tools/logs/unstamped-logs.ts';
import { booleanOption, type GlobalOptions, valueOption, YES_OPTION } from '../../args/options.ts';
import { REDIS_SOURCE_OPTIONS, redisSource } from '../../args/redis-source.ts';
import { confirmChange } from '../../common/confirm.ts';
import { CliError, reworded, UsageError } from '../../common/errors.ts';
import { print, printAndFail, warn } from '../../common/output.ts';
import { plural } from '../../render/format.ts';
import { progressLine } from '../../render/progress-line.ts';
import { skippedReport } from '../../render/skipped.ts';
import { withClient } from '../with-client.ts';
import type { ImportInput, InputFlags } from './import-input.ts';

interface ImportFlags extends GlobalOptions {
  readonly yes: boolean;
  readonly dryRun: boolean;
  readonly skipUnsupported: boolean;
}

const changeText = (keys: string): string => `It will store ${keys}, and overwrite those that exist.`;

async function store(
  client: QuorateClient,
  limits: DestinationLimits,
  items: AsyncIterable<InputItem>,
  skipped: SkippedKeys,
): Promise<number> {
  let longerLogs = 0;
  let consumers = 0;
  const writer = new BulkWriter<InputItem>(client, {
    protectsLogs: limits.protectsLogs,
    errorOf: (error, item) => reworded(error, (line) => `${item.position}: ${line}`),
    omit: (window) => rewindingWrites(client, window),
    onResult({ key }, outcome) {
      if (outcome === 'kept') longerLogs++;
      if (outcome === 'conflict') consumers++;
      if (outcome === 'diverged') skipped.add(outcome, key);
    },
  });
  const imported = () => `${plural(writer.written, 'key')} imported`;
  const progress = await progressLine(null);
  try {
    await writer.addAll(items, (item) => {
      const problem = limits.problemOf(item);
      if (problem !== null) throw new Error(`${item.position}: ${problem}`);
      progress.show(imported());
    });
    return writer.written;
  } catch (error) {
    throw reworded(error, (line) => `${line} (${imported()})`);
  } finally {
    progress.end();
    if (longerLogs > 0) warn(`kept the counter of ${plural(longerLogs, 'log')} with later entries in the cluster`);
    if (consumers > 0) warn(`kept the position of ${plural(consumers, 'consumer')} that the cluster has`);
  }
}

const OVERSIZED_SHOWN = 10;

/** The dry run. It only warns about large values, because the cluster may have a higher limit. */
async function count(items: AsyncIterable<InputItem>): Promise<number> {
  let total = 0;
  let oversized = 0;
  for await (const { value, position } of items) {
    total++;
    if (value.length > VALUE_BYTES_DEFAULT && ++oversized <= OVERSIZED_SHOWN)
      warn(`${position}: the value has ${value.length} bytes, more than the default limits.value_bytes`);
  }
  if (oversized > OVERSIZED_SHOWN) warn(`${oversized} values in all exceed the default limits.value_bytes`);
  return total;
}

/** Prints the result. Fails if keys without a lease were left out, unless the user has allowed that. */
function report(
  flags: ImportFlags,
  keys: number,
  { groups }: SkippedKeys,
  valueBytes: number,
  expired = 0,
): Promise<void> {
  const { dryRun } = flags;
  const { fields, lines, warning } = skippedReport(groups, valueBytes);
  if (warning !== null) warn(warning);
  // A dry run only assumes the limit of values, and the cluster's may be higher.
  const lost = groups
    .filter(({ reason }) => reason !== 'lease' && reason !== 'diverged' && !(dryRun && reason === 'value_too_large'))
    .reduce((sum, group) => sum + group.keys, 0);
  const problem = `the import ${dryRun ? 'would leave' : 'left'} out ${plural(lost, 'key')}; to accept that, add --skip-unsupported`;
  const summary = `${dryRun ? 'would import' : 'imported'} ${plural(keys, 'key')}`;
  if (expired > 0) lines.unshift(`left out ${plural(expired, 'expired key')}`);
  const diverged = groups.find(({ reason }) => reason === 'diverged');
  const failure = diverged
    ? `the import left out ${plural(diverged.keys, 'key')} of logs that differ in the cluster; import such a log under another name`
    : lost > 0 && !flags.skipUnsupported && problem;
  return printAndFail(failure ? new CliError(failure) : null, () =>
    print(flags.output, { keys, dry_run: dryRun, expired, ...fields }, () => [summary, ...lines].join('\n')),
  );
}

/** A dry run needs no cluster. */
const ASSUMED_DESTINATION: Destination = { valueBytes: VALUE_BYTES_DEFAULT, nowMs: async () => Date.now() };

async function redisKeysText(connection: RedisConnection, { host, port, database }: RedisSource): Promise<string> {
  // A restricted user may not run INFO. The error then matches no database.
  const counts = [...String(await connection.attempt(['INFO'])).matchAll(/^db(\d+):keys=(\d+)/gm)];
  const total = counts.reduce(
    (sum, [, db, keys]) => sum + ((database ?? Number(db)) === Number(db) ? Number(keys) : 0),
    0,
  );
  return `${counts.length === 0 ? 'the keys' : `up to ${plural(total, 'key')}`} from ${host}:${port}`;
}

async function importRedis(flags: ImportFlags, source: RedisSource): Promise<void> {
  const { RedisConnection } = await import('../../../tools/import/redis-connection.ts');
  const { RedisReader } = await import('../../../tools/import/redis-reader.ts');
  const connection = await RedisConnection.open(source);
  const copy = async (
    destination: Destination,
    consume: (items: AsyncIterable<InputItem>, skipped: SkippedKeys) => Promise<number>,
  ): Promise<void> => {
    const skipped = new SkippedKeys();
    const keys = await consume(
      new RedisReader(connection, destination, skipped).read(source.database, warn, source.isClusterNode),
      skipped,
    );
    await report(flags, keys, skipped, destination.valueBytes);
  };
  try {
    if (flags.dryRun) await copy(ASSUMED_DESTINATION, count);
    else
      await withClient(flags, async (client) => {
        await confirmChange(client, flags.yes, async () => changeText(await redisKeysText(connection, source)));
        const limits = await DestinationLimits.read(client);
        const destination = { valueBytes: limits.valueBytes, nowMs: () => readClusterTime(client) };
        await copy(destination, (items, skipped) => store(client, limits, items, skipped));
      });
  } finally {
    connection.close();
  }
}

async function importFile(flags: ImportFlags & InputFlags): Promise<void> {
  const input = await (await import('./import-input.ts')).ImportInput.open(flags);
  await importFrom(input, flags).finally(() => input.close());
}

async function importFrom(input: ImportInput, flags: ImportFlags & InputFlags): Promise<void> {
  if (flags.dryRun) {
    const { items, skipped } = input.read(VALUE_BYTES_DEFAULT);
    const expired = new ExpiredItems(ASSUMED_DESTINATION.nowMs);
    return report(flags, await count(expired.omitFrom(items)), skipped, VALUE_BYTES_DEFAULT, expired.count);
  }
  await withClient(flags, async (client) => {
    const limits = await DestinationLimits.read(client);
    const { items, skipped, keys } = await input.check(limits);
    const amount = keys === null ? 'the keys' : plural(keys, 'key');
    // Keys that are typed on the terminal would be taken for the answer.
    await confirmChange(client, flags.yes || input.file === '-', () => changeText(`${amount} from ${input.file}`));
    const expired = new ExpiredItems(() => readClusterTime(client));
    const stored = await store(client, limits, expired.omitFrom(items), skipped);
    await report(flags, stored, skipped, limits.valueBytes, expired.count);
  });
}

export const importCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'import [file]',
    'Store keys from an export, from etcd or from Redis',
    (command) =>
      command
        .positional('file', { type: 'string', describe: 'Input file (default: stdin)' })
        .option('format', { choices: ['jsonl', 'etcd'], default: 'jsonl', requiresArg: true, describe: 'Input format' })
        .option(
          'etcd-leases',
          valueOption("File with the output of 'etcdctl lease timetolive --keys -w json', for TTLs"),
        )
        .options(REDIS_SOURCE_OPTIONS)
        .option('skip-unsupported', booleanOption('Leave out keys that Quorate cannot store, and still exit with 0'))
        .option('partial', booleanOption('Accept an export that lacks some or all of its lines'))
        .option('dry-run', booleanOption('Only check the input'))
        .option('yes', YES_OPTION)
        .example(`etcdctl get --prefix '' -w json | $0 import --format etcd`, 'Copy all keys from etcd')
        .example('$0 import --from redis://127.0.0.1:6379', 'Copy strings and collections from Redis'),
    async (args) => {
      const { format, etcdLeases } = args;
      if (etcdLeases !== undefined && format !== 'etcd') throw new UsageError('--etcd-leases: requires --format etcd');
      if (/^rediss?:\/\//i.test(args.file ?? ''))
        throw new UsageError('to import from Redis, put --from before the URL');
      const source = redisSource(args, process.env);
      if (source !== null) {
        if (args.file !== undefined || format !== 'jsonl' || args.partial)
          throw new UsageError('--from: cannot be combined with a file, --format or --partial');
        return importRedis(args, source);
      }
      return importFile(args);
    },
  );
