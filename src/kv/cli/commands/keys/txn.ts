/** `quorate txn`: commits a transaction from a JSON file. */
import { createReadStream } from 'node:fs';
import { buffer } from 'node:stream/consumers';
import type { Argv } from 'yargs';
import { parseJsonText } from '../../../api/text/json.ts';
import { decodeUtf8 } from '../../../api/text/utf8.ts';
import type { TxnJson, TxnResultJson } from '../../../client/index.ts';
import { type GlobalOptions, IDEMPOTENCY_KEY_OPTION } from '../../args/options.ts';
import { CliError, UsageError, WRITE_HINTS, withHints } from '../../common/errors.ts';
import { type Colors, print, printAndFail } from '../../common/output.ts';
import { printable } from '../../render/format.ts';
import { renderTable } from '../../render/table.ts';
import { withClient } from '../with-client.ts';

const COLUMNS = ['OP', 'KEY', 'STATUS', 'REVISION', 'VALUE'];

async function readTxn(file: string): Promise<TxnJson> {
  const bytes = await buffer(file === '-' ? process.stdin : createReadStream(file)).catch((error: Error) => {
    throw new UsageError(`${file}: ${error.message}`);
  });
  let txn: unknown;
  try {
    txn = parseJsonText(decodeUtf8(bytes, file), file);
  } catch (error) {
    throw new UsageError((error as Error).message);
  }
  if (typeof txn === 'object' && txn !== null && !Array.isArray(txn)) return txn;
  throw new UsageError(`${file}: must be a JSON object with compare, success or failure`);
}

async function render(colors: Colors, txn: TxnJson, { succeeded, results }: TxnResultJson): Promise<string> {
  const rows = ((succeeded ? txn.success : txn.failure) ?? []).map(({ op }, index) => {
    // The key of an append's result is that of the new entry.
    const { key, key_encoding, status, revision = '-', value = '', encoding } = results[index]!;
    return [
      op,
      printable(Buffer.from(key, key_encoding)),
      `${status}`,
      revision,
      printable(Buffer.from(value, encoding)),
    ];
  });
  const outcome = succeeded ? colors.green('succeeded') : colors.yellow('failed');
  return rows.length === 0 ? outcome : `${outcome}\n${await renderTable(colors, COLUMNS, rows)}`;
}

export const txnCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'txn <file>',
    'Run a transaction from a JSON file',
    (command) =>
      command
        .positional('file', { type: 'string', demandOption: true, describe: 'Body of POST /v1/txn, or - for stdin' })
        .option('idempotency-key', IDEMPOTENCY_KEY_OPTION)
        .example(`echo '{"success":[{"op":"incr","key":"a"}]}' | $0 txn -`, 'Read the transaction from stdin'),
    async (args) => {
      const txn = await readTxn(args.file);
      const result = await withClient(args, (client) =>
        withHints(WRITE_HINTS, () => client.rawTxn(txn, { idempotencyKey: args.idempotencyKey })),
      );
      const failure = result.succeeded ? null : new CliError('a comparison did not hold; only the failure branch ran');
      await printAndFail(failure, () => print(args.output, result, (colors) => render(colors, txn, result)));
    },
  );
