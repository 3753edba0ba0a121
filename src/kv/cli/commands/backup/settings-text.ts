/** Describes the cluster settings in a backup, and what a restore does with them. */
import type { SettingChange } from '../../../tools/backup/cluster-settings.ts';
import { plural, printable, shorten } from '../../render/format.ts';

const VALUE_WIDTH = 200;

type Changes = readonly SettingChange[] | null;

function valueText(value: unknown): string {
  if (value === null || typeof value === 'boolean') return value ? 'on' : 'off';
  return shorten(printable(Buffer.from(typeof value === 'string' ? value : JSON.stringify(value))), VALUE_WIDTH);
}

const changeTexts = (changes: Changes): string[] =>
  (changes ?? [])
    .filter(({ outcome }) => outcome === 'changed')
    .map(({ name, previous, value }) => `${name} from ${valueText(previous)} to ${valueText(value)}`);

export function savedSettingsLine(values: Readonly<Record<string, unknown>> | null): string {
  const texts = Object.entries(values ?? {}).map(([name, value]) => `${name}=${valueText(value)}`);
  return `settings: ${values === null ? 'not in this backup' : texts.join(' ')}`;
}

/** Returns the sentence for the confirmation, if any setting changes. */
export function settingsQuestion(changes: Changes): string[] {
  const texts = changeTexts(changes);
  return texts.length === 0 ? [] : [`It changes ${texts.join(', ')}.`];
}

export function settingLines(changes: Changes, isDryRun: boolean): string[] {
  const texts = changeTexts(changes);
  if (texts.length === 0) return [];
  const title = `${isDryRun ? 'would restore' : 'restored'} ${plural(texts.length, 'cluster setting')}:`;
  return [title, ...texts.map((text) => `  ${text}`)];
}

export const settingWarnings = (changes: Changes): string[] =>
  (changes ?? []).flatMap(({ name, value, previous, outcome }) => {
    if (outcome === 'kept')
      return `the setting ${name} stays ${valueText(previous)}; the backup has the built-in default, ${valueText(value)}`;
    return outcome === 'unsupported'
      ? `this cluster does not support the backup's setting ${name}=${valueText(value)}`
      : [];
  });
