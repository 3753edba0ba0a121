/** `quorate settings`: shows or changes cluster-wide settings. */
import type { Argv } from 'yargs';
import { escapeControls } from '../../../api/text/terminal.ts';
import type { SettingsOptions, SettingsView } from '../../../client/index.ts';
import type { GlobalOptions } from '../../args/options.ts';
import { parseByteSize, parseDuration } from '../../args/values.ts';
import { UsageError } from '../../common/errors.ts';
import { type Colors, print } from '../../common/output.ts';
import { byteText } from '../../render/format.ts';
import { renderTable } from '../../render/table.ts';
import { withClient } from '../with-client.ts';

const REBUILD_AFTER = 'rebuild-after';
const AUTO_REPLACE = 'auto-replace';
const AUTO_SPLIT = 'auto-split';
const VERIFY_EVERY = 'verify-every';
const AUDIT_WRITES = 'audit-writes';
const OFF = 'off';
const USAGE =
  `${REBUILD_AFTER}=DURATION|${OFF}, ${VERIFY_EVERY}=DURATION|${OFF}, ` +
  `${AUDIT_WRITES}=PREFIX,...|${OFF}, ${AUTO_SPLIT}=SIZE|${OFF} or ${AUTO_REPLACE}=on|${OFF}`;

/** Accepts a list with commas, or a JSON array for the prefixes that such a list cannot express. */
function parsePrefixes(text: string): string[] {
  if (text === OFF) return [];
  if (text.startsWith('[')) {
    try {
      const prefixes: unknown[] = JSON.parse(text);
      if (prefixes.every((prefix) => typeof prefix === 'string')) return prefixes;
    } catch {
      // Reported below, like an array of other values.
    }
    throw new UsageError(`${AUDIT_WRITES}: a value that starts with [ must be a JSON array of strings`);
  }
  const prefixes = text.split(',');
  // An unset shell variable must not select all keys.
  if (prefixes.includes(''))
    throw new UsageError(`${AUDIT_WRITES}: a prefix is empty; use '[""]' for all keys, or ${OFF} for none`);
  // In `a/, b/`, the second prefix would silently match nothing.
  if (prefixes.some((prefix) => prefix !== prefix.trim()))
    throw new UsageError(`${AUDIT_WRITES}: a prefix begins or ends with a space; remove it, or use a JSON array`);
  return prefixes;
}

/** The inverse of `parsePrefixes`. */
function prefixesText(prefixes: readonly string[]): string {
  const isPlain = prefixes.every((prefix) => prefix !== OFF && /^[^\p{C}\s,[]+$/u.test(prefix));
  return isPlain ? prefixes.join(',') || OFF : escapeControls(JSON.stringify(prefixes));
}

function auditRow(prefixes: readonly string[] | undefined): string[] {
  if (prefixes === undefined) return [AUDIT_WRITES, '-', 'writes can be audited once the upgrade is finalized'];
  const meaning = prefixes.length > 0 ? 'writes under these prefixes get an audit record' : 'writes are not audited';
  return [AUDIT_WRITES, prefixesText(prefixes), meaning];
}

function parseChange(text: string): SettingsOptions {
  const [, name, value] = /^([^=]*)=(.*)$/s.exec(text) ?? [];
  if (name === AUTO_REPLACE && (value === 'on' || value === OFF)) return { autoReplace: value === 'on' };
  if (name === AUDIT_WRITES) return { auditWrites: parsePrefixes(value!) };
  if (name === AUTO_SPLIT) return { autoSplitBytes: value === OFF ? null : parseByteSize(AUTO_SPLIT, value!) };
  if ((name !== REBUILD_AFTER && name !== VERIFY_EVERY) || value === undefined) {
    throw new UsageError(`settings: must be ${USAGE}, not ${JSON.stringify(text)}`);
  }
  if (value !== OFF) parseDuration(name, value);
  const duration = value === OFF ? null : value;
  return name === VERIFY_EVERY ? { verifyEvery: duration } : { rebuildAfter: duration };
}

function render(
  colors: Colors,
  {
    rebuild_after,
    auto_replace,
    auto_split_bytes: splitBytes,
    verify_every: every,
    audit_writes: audited,
  }: SettingsView,
): Promise<string> {
  const columns = ['SETTING', 'VALUE', 'DESCRIPTION'];
  const meaning =
    rebuild_after === null
      ? 'replicas of a down node are not rebuilt automatically'
      : `replicas are rebuilt elsewhere after their node is down for ${rebuild_after}`;
  const replacement = auto_replace ? 'is replaced automatically' : "waits for 'quorate nodes replace'";
  return renderTable(colors, columns, [
    [REBUILD_AFTER, rebuild_after ?? OFF, meaning],
    [AUTO_REPLACE, auto_replace ? 'on' : OFF, `a node that has lost its data ${replacement}`],
    splitBytes
      ? [AUTO_SPLIT, byteText(splitBytes), 'a larger shard is split in two']
      : [AUTO_SPLIT, OFF, 'shards are not split automatically'],
    [
      VERIFY_EVERY,
      every ?? OFF,
      every ? `each shard is verified every ${every}` : 'shards are verified only on request',
    ],
    auditRow(audited),
  ]);
}

export const settingsCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'settings [change]',
    'Show or change cluster-wide settings',
    (command) =>
      command
        .positional('change', { type: 'string', describe: USAGE })
        .example('$0 settings rebuild-after=10m', 'Rebuild replicas after 10 minutes of downtime')
        .example('$0 settings verify-every=7d', 'Verify each shard once a week')
        .example('$0 settings audit-writes=billing/,users/', 'Record who changes the keys under two prefixes')
        .example('$0 settings auto-split=8GiB', 'Split shards that grow beyond 8 GiB'),
    async (args) => {
      const change = args.change === undefined ? null : parseChange(args.change);
      const view = await withClient(args, (client) =>
        change === null ? client.admin.settings() : client.admin.changeSettings(change),
      );
      await print(args.output, view, (colors) => render(colors, view));
    },
  );
