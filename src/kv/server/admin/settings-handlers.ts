/** Handles the routes for the cluster-wide settings, which the controller stores. */

import { isDeepStrictEqual } from 'node:util';
import {
  activeLevel,
  type ClusterSettings,
  LEVEL_5,
  LEVEL_6,
  NO_QUOTAS,
  SETTINGS_DEFAULT,
  type ShardMap,
  verifyIntervalMs,
} from '../../../shardctrl/index.ts';
import { type SettingsSnapshot, settingValues } from '../../api/admin/settings.ts';
import type { Handlers, SettingsView, settingsRoutes } from '../../api/index.ts';
import { ok } from '../../api/result.ts';
import { formatDuration, formatInterval, parseDuration } from '../../api/text/duration.ts';
import { announceChange } from '../../auth/access-sync.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { type AdminContext, controllerTimeout, propose } from './admin-context.ts';
import { changeQuotas } from './space-handlers.ts';

export function settingsHandlers(context: AdminContext): Handlers<typeof settingsRoutes> {
  return {
    async settings(_, timeoutMs) {
      const response = await context.controller.members(timeoutMs);
      if (response === null) return controllerTimeout(context, 'unavailable');
      return ok(settingsView(response.settings, response.map));
    },

    async exportSettings(_, timeoutMs) {
      const response = await context.controller.members(timeoutMs);
      if (response === null) return controllerTimeout(context, 'unavailable');
      return ok(snapshotOf(response.settings, response.map));
    },

    async changeSettings(
      {
        rebuild_after: rebuildAfter,
        auto_replace: autoReplace,
        auto_split_bytes: autoSplitBytes,
        verify_every: verifyEvery,
        audit_writes: auditWrites,
        quotas,
      },
      timeoutMs,
    ) {
      const deadline = new Deadline(context.clock, timeoutMs);
      if (quotas !== undefined) {
        const set = quotas.map(({ prefix, limit_bytes: limitBytes }) => ({ prefix, limitBytes }));
        const changed = await changeQuotas(context, { remove: 'all', set }, deadline);
        if (!changed.ok) return changed;
      }
      const before = await context.controller.members(timeoutMs);
      if (before === null) return controllerTimeout(context, 'no_leader');
      const change = {
        ...(rebuildAfter !== undefined && {
          rebuildAfterMs: rebuildAfter === null ? null : parseDuration(rebuildAfter),
        }),
        ...(autoReplace !== undefined && { autoReplace }),
        ...(autoSplitBytes !== undefined && { autoSplitBytes }),
        ...(verifyEvery !== undefined && { verifyEveryMs: verifyEvery === null ? null : parseDuration(verifyEvery) }),
      };
      const audit = auditWrites === undefined ? null : { auditedPrefixes: [...new Set(auditWrites)] };
      const after = ok(settingsView({ ...before.settings, ...change }, { ...before.map, ...audit }));
      if (Object.keys(change).length === 0 && audit === null) return after;
      const command = { kind: 'change_settings', ...change, ...audit } as const;
      const applied = await propose(context, command, deadline.remainingMs, '/v1/admin/settings', 'ok');
      if (!applied.ok) return applied;
      if (audit !== null) await announceChange(context, deadline.remainingMs, 'map');
      return after;
    },
  };
}

function snapshotOf(settings: ClusterSettings, map: ShardMap): SettingsSnapshot {
  const quotas = (map.quotas ?? NO_QUOTAS).map(({ prefix, limitBytes }) => ({ prefix, limit_bytes: limitBytes }));
  const view = { ...settingsView(settings, map), ...(activeLevel(map) >= LEVEL_6 && { quotas }) };
  const values = settingValues(view, settings.balance);
  const defaultView = settingsView(SETTINGS_DEFAULT, { ...map, auditedPrefixes: [] });
  const defaults = settingValues({ ...defaultView, quotas: [] }, SETTINGS_DEFAULT.balance);
  // The controller records this for no other setting.
  const isChosen = (name: string): boolean => name === 'rebuild_after' && settings.rebuildAfterSource === 'operator';
  const unset = Object.keys(values).filter(
    (name) => isDeepStrictEqual(values[name], defaults[name]) && !isChosen(name),
  );
  return { values, unset };
}

function settingsView(settings: ClusterSettings, map: ShardMap): SettingsView {
  const { rebuildAfterMs, autoReplace, autoSplitBytes } = settings;
  const everyMs = verifyIntervalMs(settings);
  return {
    rebuild_after: rebuildAfterMs === null ? null : formatDuration(rebuildAfterMs),
    auto_replace: autoReplace,
    auto_split_bytes: autoSplitBytes,
    verify_every: everyMs === null ? null : formatInterval(everyMs),
    ...(activeLevel(map) >= LEVEL_5 && { audit_writes: [...(map.auditedPrefixes ?? [])] }),
  };
}
