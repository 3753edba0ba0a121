/** `quorate import`: stores the keys of an export, or of etcd. */
import { open } from 'node:fs/promises';
import type { Argv } from 'yargs';
import type { QuorateClient } from '../../../client/index.js';
import { BulkWriter } from '../../../tools/import/bulk-writer.js';
import type { InputItem } from '../../../tools/import/import-formats.js';
import { booleanOption, type GlobalOptions } from '../../args/options.js';
import { reworded, UsageError } from '../../common/errors.js';
import { print, warn } from '../../common/output.js';
import { plural } from '../../render/format.js';
import { progressLine } from '../../render/progress-line.js';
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

async function count(items: AsyncIterable<InputItem>): Promise<number> {
  let total = 0;
  for await (const _ of items) total++;
  return total;
}

export const importCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'import [file]',
    'Store keys from an export or from etcd',
    (command) =>
      command
        .positional('file', { type: 'string', describe: 'Input file (default: stdin)' })
        .option('format', { choices: ['jsonl', 'etcd'], default: 'jsonl', requiresArg: true, describe: 'Input format' })
        .option('dry-run', booleanOption('Only check the input'))
        .example(`etcdctl get --prefix '' -w json | $0 import --format etcd`, 'Copy all keys from etcd'),
    async (args) => {
      const { dryRun, format } = args;
      const { readEtcd, readJsonLines } = await import('../../../tools/import/import-formats.js');
      const input = await openInput(args.file);
      const items = format === 'etcd' ? readEtcd(input, warn) : readJsonLines(input, warn);
      const keys = await (dryRun ? count(items) : withClient(args, (client) => store(client, items)));
      const summary = `${dryRun ? 'would import' : 'imported'} ${plural(keys, 'key')}`;
      await print(args.output, { keys, dry_run: dryRun }, () => summary);
    },
  );
