/** `quorate import`: stores the keys of an export, of etcd or of a running Redis. */

import { open } from 'node:fs/promises';
import type { Argv } from 'yargs';
import { VALUE_BYTES_DEFAULT } from '../../../api/limits/cluster-limits.js';
import type { QuorateClient } from '../../../client/index.js';
import { readClusterTime } from '../../../tools/cluster-time.js';
import { BulkWriter } from '../../../tools/import/bulk-writer.js';
import type { InputItem } from '../../../tools/import/import-formats.js';
import type { RedisSource } from '../../../tools/import/redis-connection.js';
import type { Destination } from '../../../tools/import/redis-reader.js';
import { SkippedKeys } from '../../../tools/import/skipped-keys.js';
import { booleanOption, type GlobalOptions, valueOption } from '../../args/options.js';
import { REDIS_SOURCE_OPTIONS, redisSource } from '../../args/redis-source.js';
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

async function store(client: QuorateClient, items: AsyncIterable<InputItem>): Promise<number> {
  const writer = new BulkWriter<InputItem>(client, (error, item) =>
    reworded(error, (line) => `${item.position}: ${line}`),
  );
  const imported = () => `${plural(writer.written, 'key')} imported`;
  const progress = await progressLine(null);
  const queueAll = async (): Promise<void> => {
    for await (const item of items) {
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

async function destinationOf(client: QuorateClient): Promise<Destination> {
  const { value_bytes: valueBytes } = await client.admin.request('GET /v1/limits', {});
  return { valueBytes, nowMs: () => readClusterTime(client) };
}

async function importRedis(globals: GlobalOptions, source: RedisSource, dryRun: boolean): Promise<void> {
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
      await withClient(globals, async (client) => copy(await destinationOf(client), (items) => store(client, items)));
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
      const input = await openInput(args.file);
      const items = format === 'etcd' ? readEtcd(input, warn, ttls) : readJsonLines(input, warn);
      const keys = await (dryRun ? count(items) : withClient(args, (client) => store(client, items)));
      await print(args.output, { keys, dry_run: dryRun }, () => summaryOf(keys, dryRun));
    },
  );
