/** `quorate export`: writes keys to stdout as JSON lines. */

import type { Argv } from 'yargs';
import { isMirrorKey } from '../../../api/data/mirror-keys.js';
import { MAX_EXPIRES_AT_MS } from '../../../api/limits/cluster-limits.js';
import type { ListedKey, QuorateClient } from '../../../client/index.js';
import { readClockOffset } from '../../../tools/cluster-time.js';
import { booleanOption, ENC_OPTION, type GlobalOptions } from '../../args/options.js';
import { parseKey } from '../../args/values.js';
import { warn, write } from '../../common/output.js';
import { itemFields, plural } from '../../render/format.js';
import { withKeyProgress } from '../../render/progress-line.js';
import { withClient } from '../with-client.js';

const PAGE_SIZE = 1_000;

/** Returns a formatter of items that have just been read, which replaces their TTLs by times on the cluster's clock. */
async function withExpiryTimes(client: QuorateClient): Promise<(item: ListedKey) => object> {
  const { minMs: baseMs } = await readClockOffset(client, () => performance.now());
  return (item) => {
    if (item.expiresInMs === null) return itemFields(item);
    const expiresAtMs = Math.min(Math.ceil(baseMs + performance.now() + item.expiresInMs), MAX_EXPIRES_AT_MS);
    return { ...itemFields({ ...item, expiresInMs: null }), expires_at: expiresAtMs };
  };
}

export const exportCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'export [prefix]',
    'Write keys to stdout as JSON lines',
    (command) =>
      command
        .positional('prefix', { type: 'string', describe: 'Export only keys with this prefix' })
        .option('enc', ENC_OPTION)
        .option('absolute-expiry', booleanOption('Write the time of expiry instead of the remaining TTL')),
    async (args) => {
      const prefix = parseKey(args.prefix ?? '', args.enc);
      // A lease stays behind with its client, and an import would make its keys permanent.
      let leased = 0;
      let exported = 0;
      const writeAll = (report?: (keys: number) => void) =>
        withClient(args, async (client) => {
          const fieldsOf = args.absoluteExpiry ? await withExpiryTimes(client) : itemFields;
          for await (const page of client.listPages({ prefix, pageSize: PAGE_SIZE, atomic: false })) {
            const items = page.filter(({ key, lease }) => lease === undefined && !isMirrorKey(key));
            leased += page.filter(({ lease }) => lease !== undefined).length;
            await write(items.map((item) => `${JSON.stringify(fieldsOf(item))}\n`).join(''));
            exported += items.length;
            report?.(exported);
          }
        });
      // Keys that appear on the terminal show the progress themselves, and a status line would garble them.
      await (process.stdout.isTTY ? writeAll() : withKeyProgress('exported', writeAll));
      if (leased > 0) warn(`skipped ${plural(leased, 'key')} with a lease`);
    },
  );
