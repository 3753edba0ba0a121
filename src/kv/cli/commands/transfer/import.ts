/** `quorate import`: stores the keys of an export, of etcd or of a running Redis. */

import { open, stat } from 'node:fs/promises';
import type { Argv } from 'yargs';
import { VALUE_BYTES_DEFAULT } from '../../../api/limits/cluster-limits.js';
import type { QuorateClient } from '../../../client/index.js';
import { readClusterTime } from '../../../tools/cluster-time.js';
import { DestinationLimits } from '../../../tools/destination-limits.js';
import { BulkWriter } from '../../../tools/import/bulk-writer.js';
import type { InputItem } from '../../../tools/import/import-formats.js';
import type { RedisConnection, RedisSource } from '../../../tools/import/redis-connection.js';
import type { Destination } from '../../../tools/import/redis-reader.js';
import { SkippedKeys } from '../../../tools/import/skipped-keys.js';
import { booleanOption, type GlobalOptions, valueOption, YES_OPTION } from '../../args/options.js';
import { REDIS_SOURCE_OPTIONS, redisSource } from '../../args/redis-source.js';
import { confirmChange } from '../../common/confirm.js';
import { reworded, UsageError } from '../../common/errors.js';
import { print, warn } from '../../common/output.js';
import { plural } from '../../render/format.js';
import { progressLine } from '../../render/progress-line.js';
import { skippedReport } from '../../render/skipped.js';
import { withClient } from '../with-client.js';

async function openInput(file = '-'): Promise<AsyncIterable<Buffer>> {
  if (file === '-') return process.stdin;
  const handle = await open(file).catch((error: Error) => {
    throw new UsageError(error.message);
  });
  return handle.createReadStream();
}

const changeText = (keys: string): string => `It will store ${keys}, and overwrite those that exist.`;

/** Checks a file against the limits before anything is stored. Resolves to the number of keys that will be stored. */
async function precheck(items: AsyncIterable<InputItem>, limits: DestinationLimits): Promise<number> {
  let keys = 0;
  try {
    for await (const item of items) {
      keys++;
      limits.observe(item, item.position);
    }
  } catch {
    // The import reports a bad line itself, after it has stored the lines before it.
  }
  limits.throwIfExceeded();
  return keys;
}

async function store(
  client: QuorateClient,
  limits: DestinationLimits,
  items: AsyncIterable<InputItem>,
): Promise<number> {
  const writer = new BulkWriter<InputItem>(client, (error, item) =>
    reworded(error, (line) => `${item.position}: ${line}`),
  );
  const imported = () => `${plural(writer.written, 'key')} imported`;
  const progress = await progressLine(null);
  const queueAll = async (): Promise<void> => {
    for await (const item of items) {
      const problem = limits.problemOf(item);
      if (problem !== null) throw new Error(`${item.position}: ${problem}`);
      await writer.add(item);
      progress.show(imported());
    }
  };
  try {
    // Flushes after a bad line too, so that exactly the lines before it are stored.
    await queueAll().finally(() => writer.flush());
    return writer.written;
  } catch (error) {
    throw reworded(error, (line) => `${line} (${imported()})`);
  } finally {
    progress.end();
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

const summaryOf = (keys: number, dryRun: boolean): string =>
  `${dryRun ? 'would import' : 'imported'} ${plural(keys, 'key')}`;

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

async function importRedis(
  globals: GlobalOptions & { readonly yes: boolean },
  source: RedisSource,
  dryRun: boolean,
): Promise<void> {
  const { RedisConnection } = await import('../../../tools/import/redis-connection.js');
  const { RedisReader } = await import('../../../tools/import/redis-reader.js');
  const connection = await RedisConnection.open(source);
  const copy = async (destination: Destination, consume: typeof count): Promise<void> => {
    const skipped = new SkippedKeys();
    const keys = await consume(
      new RedisReader(connection, destination, skipped).read(source.database, warn, source.isClusterNode),
    );
    const { fields, lines } = skippedReport(skipped.groups, destination.valueBytes);
    await print(globals.output, { keys, dry_run: dryRun, ...fields }, () =>
      [summaryOf(keys, dryRun), ...lines].join('\n'),
    );
  };
  try {
    if (dryRun) await copy(ASSUMED_DESTINATION, count);
    else
      await withClient(globals, async (client) => {
        await confirmChange(client, globals.yes, async () => changeText(await redisKeysText(connection, source)));
        const limits = await DestinationLimits.read(client);
        const destination = { valueBytes: limits.valueBytes, nowMs: () => readClusterTime(client) };
        await copy(destination, (items) => store(client, limits, items));
      });
  } finally {
    connection.close();
  }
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
        .option('dry-run', booleanOption('Only check the input'))
        .option('yes', YES_OPTION)
        .example(`etcdctl get --prefix '' -w json | $0 import --format etcd`, 'Copy all keys from etcd')
        .example('$0 import --from redis://127.0.0.1:6379', 'Copy strings and collections from Redis'),
    async (args) => {
      const { dryRun, format, etcdLeases } = args;
      if (etcdLeases !== undefined && format !== 'etcd') throw new UsageError('--etcd-leases: requires --format etcd');
      // The error for a missing file would quote the password.
      if (/^rediss?:\/\//i.test(args.file ?? ''))
        throw new UsageError('to import from Redis, put --from before the URL');
      const source = redisSource(args, process.env);
      if (source !== null) {
        if (args.file !== undefined || format !== 'jsonl')
          throw new UsageError('--from: cannot be combined with a file or --format');
        return importRedis(args, source, dryRun);
      }
      const { readEtcd, readEtcdTtls, readJsonLines } = await import('../../../tools/import/import-formats.js');
      const ttls = etcdLeases === undefined ? undefined : await readEtcdTtls(await openInput(etcdLeases));
      const { file = '-' } = args;
      const read = async (onWarning: typeof warn) => {
        const input = await openInput(file);
        return format === 'etcd' ? readEtcd(input, onWarning, ttls) : readJsonLines(input, onWarning);
      };
      const items = await read(warn);
      const checkAndStore = async (client: QuorateClient): Promise<number> => {
        const limits = await DestinationLimits.read(client);
        // A pipe can be read only once. `/dev/stdin` may share its position with the first reader.
        const isFile = file !== '-' && !/^\/dev\/(stdin$|fd\/)/.test(file) && (await stat(file)).isFile();
        const amount = isFile ? plural(await precheck(await read(() => {}), limits), 'key') : 'the keys';
        // Keys that are typed on the terminal would be taken for the answer.
        await confirmChange(client, args.yes || file === '-', () => changeText(`${amount} from ${file}`));
        return store(client, limits, items);
      };
      const keys = await (dryRun ? count(items) : withClient(args, checkAndStore));
      await print(args.output, { keys, dry_run: dryRun }, () => summaryOf(keys, dryRun));
    },
  );
