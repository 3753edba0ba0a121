/** `quorate export`: writes keys to stdout as JSON lines. */

import type { Argv } from 'yargs';
import { logOf } from '../../../api/data/log-keys.ts';
import { isMirrorKey } from '../../../api/data/mirror-keys.ts';
import { MAX_EXPIRES_AT_MS } from '../../../api/limits/cluster-limits.ts';
import { hasCode } from '../../../client/errors.ts';
import type { ListedKey, QuorateClient } from '../../../client/index.ts';
import { readClockOffset } from '../../../tools/cluster-time.ts';
import { ExportTally, markOf } from '../../../tools/import/export-marks.ts';
import { nullIfDenied, readLogEnd, UNTIMED_ENTRY } from '../../../tools/logs/counters.ts';
import { LateEntries } from '../../../tools/logs/unstamped-logs.ts';
import { booleanOption, ENC_OPTION, type GlobalOptions } from '../../args/options.ts';
import { parseKey } from '../../args/values.ts';
import { reworded } from '../../common/errors.ts';
import { warn, write } from '../../common/output.ts';
import { itemFields, plural } from '../../render/format.ts';
import { withKeyProgress } from '../../render/progress-line.ts';
import { withClient } from '../with-client.ts';

const PAGE_SIZE = 1_000;

interface Line {
  readonly key: string;
  export_mark?: number;
}

const lineOf = (item: ListedKey) => Object.assign(itemFields(item), { log_stamp: item.logStamp });

/**
 * With a prefix such as `LOG/`, an export has entries without their counter, and an import needs their stamps to create
 * that counter. Returns a function that adds the stamps which entries from below feature level 6 lack.
 */
function withEntryStamps(client: QuorateClient, prefix: Uint8Array) {
  let isLog: boolean | undefined;
  return async (items: ListedKey[]): Promise<ListedKey[]> => {
    const lacksStamp = ({ key, logStamp }: ListedKey): boolean =>
      logStamp === undefined && (logOf(key)?.length ?? prefix.length) < prefix.length;
    const entry = items.find(lacksStamp);
    if (entry === undefined) return items;
    isLog ??= (await readLogEnd(client, logOf(entry.key)!).catch(nullIfDenied)) !== null;
    return items.map((item) => (isLog && lacksStamp(item) ? { ...item, logStamp: UNTIMED_ENTRY } : item));
  };
}

/** Returns a formatter for pages that have just been read, which replaces their TTLs by times on the cluster's clock. */
function withExpiryTimes(client: QuorateClient): (items: readonly ListedKey[]) => Promise<Line[]> {
  let offsetMs: number | undefined;
  return async (items) => {
    const readMs = performance.now();
    if (items.some(({ expiresInMs }) => expiresInMs !== null))
      offsetMs ??= (await readClockOffset(client, () => performance.now())).minMs;
    return items.map((item) => {
      if (item.expiresInMs === null) return lineOf(item);
      const expiresAtMs = Math.min(Math.ceil(offsetMs! + readMs + item.expiresInMs), MAX_EXPIRES_AT_MS);
      return { ...lineOf({ ...item, expiresInMs: null }), expires_at: expiresAtMs };
    });
  };
}

/**
 * Writes JSON lines, and leaves the latest line open until there is another or `produce` has succeeded. The last line
 * can thus get the totals, and an export that fails ends in an invalid line, which every JSON reader rejects.
 */
async function writeLines(produce: (add: (lines: readonly Line[]) => Promise<void>) => Promise<void>): Promise<void> {
  const tally = new ExportTally();
  let isOpen = false;
  try {
    await produce(async (lines) => {
      if (lines.length === 0) return;
      const texts = lines.map((line) => {
        line.export_mark = markOf(line.key);
        tally.addLine(line.export_mark);
        return JSON.stringify(line);
      });
      const previousEnd = isOpen ? '}\n' : '';
      isOpen = true;
      await write(previousEnd + texts.join('\n').slice(0, -1));
    });
  } catch (error) {
    // An empty output would look like an export without keys. On a terminal, the error needs a line of its own.
    if (!isOpen && !process.stdout.isTTY) await write('{');
    if (isOpen && process.stdout.isTTY) await write('\n');
    throw error;
  }
  if (isOpen) await write(`,"export_end":${JSON.stringify(tally.end)}}\n`);
}

/** The errors of a cluster that has no snapshots yet. A node of release 0.7.0 rejects the parameter. */
const BEFORE_UPGRADE = ['upgrade_required', 'invalid_argument'] as const;

/** Yields the pages to export. An export must keep working while the cluster is being upgraded. */
async function* pagesOf(
  client: QuorateClient,
  prefix: Uint8Array,
  snapshot: boolean,
): AsyncGenerator<readonly ListedKey[]> {
  let hasBegun = false;
  try {
    for await (const page of client.listPages({ prefix, pageSize: PAGE_SIZE, snapshot, atomic: snapshot })) {
      hasBegun = true;
      yield page;
    }
  } catch (error) {
    if (hasCode(error, 'snapshot_expired')) throw reworded(error, (line) => `${line}, or pass --no-snapshot`);
    if (!snapshot || hasBegun || !BEFORE_UPGRADE.some((code) => hasCode(error, code))) throw error;
    warn('the cluster has no snapshots until its upgrade is finalized; exporting page by page');
    yield* pagesOf(client, prefix, false);
  }
}

export const exportCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'export [prefix]',
    'Write keys to stdout as JSON lines',
    (command) =>
      command
        .positional('prefix', { type: 'string', describe: 'Export only keys with this prefix' })
        .option('enc', ENC_OPTION)
        .option('snapshot', booleanOption('Export the keys as of one instant (--no-snapshot reads page by page)', true))
        .option(
          'absolute-expiry',
          booleanOption('Write times of expiry (--no-absolute-expiry writes the remaining TTLs)', true),
        ),
    async (args) => {
      const prefix = parseKey(args.prefix ?? '', args.enc);
      // A lease stays behind with its client, and an import would make its keys permanent.
      let leased = 0;
      let exported = 0;
      const writeAll = (report?: (keys: number) => void) =>
        writeLines((add) =>
          withClient(args, async (client) => {
            const format = args.absoluteExpiry ? withExpiryTimes(client) : null;
            const late = new LateEntries(client, Buffer.from(prefix));
            const stamped = withEntryStamps(client, Buffer.from(prefix));
            for await (const page of pagesOf(client, prefix, args.snapshot)) {
              const items = await stamped(
                (await late.omitFrom(page)).filter(({ key, lease }) => lease === undefined && !isMirrorKey(key)),
              );
              leased += page.filter(({ lease }) => lease !== undefined).length;
              await add(format === null ? items.map(lineOf) : await format(items));
              exported += items.length;
              report?.(exported);
            }
          }),
        );
      // Keys that appear on the terminal show the progress themselves, and a status line would garble them.
      await (process.stdout.isTTY ? writeAll() : withKeyProgress('exported', writeAll));
      if (leased > 0) warn(`skipped ${plural(leased, 'key')} with a lease`);
    },
  );
