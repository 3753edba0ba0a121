/**
 * Reads a cluster's settings for a backup, and applies those of a backup. It treats them as names with JSON values, so
 * a new setting needs no change here. See "Settings" in docs/design/backup.md.
 */
import { isDeepStrictEqual } from 'node:util';
import type * as z from 'zod';
import { balanceRoutes } from '../../api/admin/balance.ts';
import { BALANCE_PREFIX, type SettingsSnapshot, settingsRoutes, settingValues } from '../../api/admin/settings.ts';
import type { CallOptions, QuorateClient } from '../../client/index.ts';

export interface SettingChange {
  readonly name: string;
  /** The value in the backup. */
  readonly value: unknown;
  /** The cluster's value before the restore. Absent if the cluster does not have the setting. */
  readonly previous?: unknown;
  /** `kept`: the backup has only the built-in default. `unsupported`: the cluster would reject the name or the value. */
  readonly outcome: 'changed' | 'unchanged' | 'kept' | 'unsupported';
}

const BALANCE_SCHEMAS = balanceRoutes.setBalance.body.shape;
const SCHEMAS = new Map(
  Object.entries(settingValues<z.ZodType>(settingsRoutes.changeSettings.body.shape, BALANCE_SCHEMAS)),
);

export const readSettings = ({ admin }: QuorateClient, options: CallOptions = {}): Promise<SettingsSnapshot> =>
  admin.request('GET /v1/admin/backup-settings', {}, options);

/** Compares the settings of a backup with those of the cluster. */
export async function planSettings(client: QuorateClient, saved: SettingsSnapshot): Promise<SettingChange[]> {
  const current = new Map(Object.entries((await readSettings(client)).values));
  const outcomeOf = (name: string, value: unknown): SettingChange['outcome'] => {
    if (isDeepStrictEqual(value, current.get(name))) return 'unchanged';
    // A rejected request would leave the cluster closed, and would be rejected again in each further run.
    if (!current.has(name) || SCHEMAS.get(name)?.safeParse(value).success === false) return 'unsupported';
    // The built-in defaults have automatic repair off. They must not undo the new cluster's configuration.
    return saved.unset.includes(name) ? 'kept' : 'changed';
  };
  return Object.entries(saved.values).map(([name, value]) => ({
    name,
    value,
    ...(current.has(name) && { previous: current.get(name) }),
    outcome: outcomeOf(name, value),
  }));
}

/** Sends only the changed settings, because a setting that has been sent no longer follows the nodes' configuration. */
export async function applySettings({ admin }: QuorateClient, changes: readonly SettingChange[]): Promise<void> {
  const [general, balance]: [Record<string, unknown>, Record<string, unknown>] = [{}, {}];
  for (const { name, value } of changes.filter(({ outcome }) => outcome === 'changed')) {
    if (name.startsWith(BALANCE_PREFIX)) balance[name.slice(BALANCE_PREFIX.length)] = value;
    else general[name] = value;
  }
  if (Object.keys(general).length > 0) await admin.request('PUT /v1/admin/settings', general);
  if (Object.keys(balance).length > 0) await admin.request('PUT /v1/admin/balance', balance);
}
