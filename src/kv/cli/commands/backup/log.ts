/** `quorate backup log`: shows when keys changed, from the restore points alone. */
import type { Argv } from 'yargs';
import type { KvRecord } from '../../../api/data/keys.ts';
import { MAX_EXPIRES_AT_MS } from '../../../api/limits/cluster-limits.ts';
import type { Finding, LogEntry } from '../../../tools/backup/points/change-log.ts';
import { type GlobalOptions, valueOption } from '../../args/options.ts';
import { parseTime } from '../../args/values.ts';
import { CliError, UsageError } from '../../common/errors.ts';
import { printWithLists } from '../../common/long-lists.ts';
import { info, warn, write } from '../../common/output.ts';
import { byteText, encodedBytes, keyFields, plural, printable, shorten } from '../../render/format.ts';
import { clearProgress, withProgress } from '../../render/progress-line.ts';
import { withTarget } from './options.ts';
import { selectionOf, withSelection } from './selection.ts';
import { openBackup } from './verify.ts';

const TIME_WIDTH = 24;
const COUNT_WIDTH = 7;
const KEY_WIDTH = 60;
const VALUE_WIDTH = 200;
const OBSTACLES_SHOWN = 5;
const TITLES = { prefix: 'WRITTEN  DELETED  KEYS', key: 'VALUE' };

const rowText = (time: string, previous: string, rest: string): string =>
  `${time.padEnd(TIME_WIDTH)}  ${previous.padEnd(TIME_WIDTH)}  ${rest}\n`;

const expiryOf = ({ expiresMs }: KvRecord): string | null =>
  expiresMs === 0 ? null : new Date(Math.min(expiresMs, MAX_EXPIRES_AT_MS)).toISOString();

function valueText(record: KvRecord): string {
  const { value, contentType, lease } = record;
  const text = printable(value);
  const notes = [
    (text === '' || text.length > VALUE_WIDTH) && byteText(value.length),
    contentType !== 'application/octet-stream' && contentType,
    record.expiresMs !== 0 && `expires ${expiryOf(record)}`,
    lease !== undefined && 'with a lease',
  ].filter(Boolean);
  return shorten(text, VALUE_WIDTH) + (notes.length === 0 ? '' : `  (${notes.join(', ')})`);
}

function textOf(entry: LogEntry): string {
  switch (entry.event) {
    case 'changes': {
      const { written, deleted, sample } = entry;
      const keys = sample.map((key) => shorten(printable(key), KEY_WIDTH));
      if (written + deleted > keys.length) keys.push('...');
      return [...[written, deleted].map((count) => String(count).padStart(COUNT_WIDTH)), keys.join(' ')].join('  ');
    }
    case 'value':
      return entry.record === null ? '(deleted or absent)' : valueText(entry.record);
    case 'gap':
      return '(gap: changes between these points were not recorded)';
    case 'corruption':
      return `(unreadable: ${printable(Buffer.from(entry.problem))})`;
  }
}

function markOf({ obstacles: { point, previous } }: LogEntry): string {
  if (point === null && previous === null) return '';
  const names = [point !== null && 'POINT', previous !== null && 'PREVIOUS'].filter(Boolean);
  return `  [${names.join(' and ')} not restorable]`;
}

function fieldsOf({ obstacles, ...entry }: LogEntry): object {
  const state = {
    restorable: obstacles.point === null,
    previous_restorable: entry.previous === null ? null : obstacles.previous === null,
  };
  return { ...findingFields(entry), ...state };
}

function findingFields(entry: Finding): object {
  if (entry.event === 'changes') return { ...entry, sample: entry.sample.map(keyFields) };
  if (entry.event !== 'value') return entry;
  const { record, ...fields } = entry;
  if (record === null) return { ...fields, value: null };
  const { text: value, encoding } = encodedBytes(record.value);
  return {
    ...{ ...fields, value, encoding, revision: String(record.revision), version: record.version },
    ...{ content_type: record.contentType, expires: expiryOf(record), leased: record.lease !== undefined },
  };
}

export const backupLogCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'log <target>',
    'Show when keys changed, from a continuous backup; needs no cluster',
    (command) =>
      withSelection(withTarget(command), {
        prefix: 'Show the restore points that changed keys with this prefix',
        key: 'Show the values that this key had',
      })
        .option('since', valueOption('Begin at an RFC 3339 time, or a duration ago such as 2h'))
        .example('$0 backup log /backups --prefix cfg/ --since 2h', 'Find the time of a mistake')
        .example('$0 backup log /backups --key cfg/42', 'Show the earlier values of a key'),
    async (args) => {
      const selection = selectionOf(args);
      if (selection === null) throw new UsageError("missing --prefix or --key; use --prefix '' for all keys");
      const sinceMs = args.since === undefined ? 0 : parseTime('--since', args.since);
      const output = args.json ? 'json' : args.output;
      const points = await openBackup(args.target, args.keyFile);
      if (!('spans' in points))
        throw new CliError(`${args.target} is a single backup; compare it with 'quorate restore --prefix P --dry-run'`);
      const { keyLog, prefixLog } = await import('../../../tools/backup/points/change-log.ts');
      const read = selection.kind === 'key' ? keyLog : prefixLog;
      const { entries } = points.catalog;
      const searched = entries.filter(({ createdMs }) => createdMs >= sinceMs).length;
      const newest = new Date(entries.at(-1)!.createdMs).toISOString();
      let [rows, damaged] = [0, 0];
      const obstacles = new Set<string>();
      await withProgress('reading restore points', async (onProgress) => {
        const lines = async function* (render: (entry: LogEntry) => string) {
          for await (const entry of read(points, selection.bytes, { sinceMs, onProgress })) {
            if (entry.event === 'corruption') damaged++;
            for (const obstacle of Object.values(entry.obstacles))
              if (obstacle !== null && obstacles.size < OBSTACLES_SHOWN) obstacles.add(obstacle);
            clearProgress();
            yield render(entry);
          }
          clearProgress();
        };
        clearProgress();
        if (output !== 'table')
          return printWithLists(
            output,
            { searched, newest },
            { points: lines((entry) => JSON.stringify(fieldsOf(entry))) },
          );
        for await (const line of lines((entry) =>
          rowText(entry.created, entry.previous ?? '-', textOf(entry) + markOf(entry)),
        ))
          await write(rows++ === 0 ? rowText('POINT', 'PREVIOUS', TITLES[selection.kind]) + line : line);
      });
      for (const obstacle of obstacles)
        warn(`some of these points cannot be restored: ${printable(Buffer.from(obstacle))}`);
      if (damaged > 0)
        throw new CliError(`the log lacks ${plural(damaged, 'unreadable restore point')}; see 'quorate backup verify'`);
      if (output === 'table')
        info(
          `${rows === 0 ? 'no changes in' : 'read'} ${plural(searched, 'restore point')}; the newest is of ${newest}`,
        );
    },
  );
