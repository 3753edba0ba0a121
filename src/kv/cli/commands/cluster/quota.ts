/** `quorate quota`: limits the bytes under key prefixes. */
import type { Argv } from 'yargs';
import type { QuotaView } from '../../../client/index.ts';
import type { GlobalOptions } from '../../args/options.ts';
import { parseByteSize } from '../../args/values.ts';
import { type Colors, print } from '../../common/output.ts';
import { byteText, percentText, printable } from '../../render/format.ts';
import { numeric, renderTable } from '../../render/table.ts';
import { withClient } from '../with-client.ts';

const PREFIX = { type: 'string', demandOption: true, describe: "Prefix of the keys; '' is all keys" } as const;

const prefixText = (prefix: string): string => (prefix === '' ? '""' : printable(Buffer.from(prefix)));

async function render(colors: Colors, quotas: readonly QuotaView[]): Promise<string> {
  if (quotas.length === 0) return 'no quotas';
  const rows = quotas.map(({ prefix, limit_bytes: limit, used_bytes: used, counting }) => [
    prefixText(prefix),
    byteText(limit),
    byteText(used),
    counting ? 'counting' : percentText(used / limit),
  ]);
  return renderTable(colors, ['PREFIX', numeric('LIMIT'), numeric('USED'), numeric('SHARE')], rows);
}

const listCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'list',
    'List the quotas and their use',
    (command) => command,
    async (args) => {
      const quotas = await withClient(args, (client) => client.admin.quotas());
      await print(args.output, { quotas }, (colors) => render(colors, quotas));
    },
  );

const setCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'set <prefix> <size>',
    'Limit the bytes of the keys and values under a prefix',
    (command) =>
      command
        .positional('prefix', PREFIX)
        .positional('size', { type: 'string', demandOption: true, describe: 'The limit, such as 500MiB' })
        .example('$0 quota set sessions/ 10GiB', 'Refuse further data under sessions/ at 10 GiB'),
    async ({ prefix, size, ...args }) => {
      const limitBytes = parseByteSize('size', size);
      const all = await withClient(args, (client) => client.admin.setQuota(prefix, limitBytes));
      const quotas = all.filter((quota) => quota.prefix === prefix);
      await print(args.output, { quotas }, (colors) => render(colors, quotas));
    },
  );

const removeCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'remove <prefix>',
    'Remove the quota of a prefix',
    (command) => command.positional('prefix', PREFIX),
    async ({ prefix, ...args }) => {
      await withClient(args, (client) => client.admin.removeQuota(prefix));
      await print(args.output, { prefix, removed: true }, () => `removed the quota of ${prefixText(prefix)}`);
    },
  );

export const quotaCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('quota', 'Limit the bytes under key prefixes', (command) =>
    removeCommand(setCommand(listCommand(command))).demandCommand(1, 'missing subcommand: list, set or remove'),
  );
