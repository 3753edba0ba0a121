/** Handles the routes for the cluster-wide settings, which the controller stores. */
import { activeLevel, type ClusterSettings } from '../../shardctrl/index.js';
import { formatDuration, parseDuration } from '../api/duration.js';
import type { Handlers, SettingsView, settingsRoutes } from '../api/index.js';
import { ok } from '../api/result.js';
import { Deadline } from '../rpc/deadline.js';
import { type AdminContext, controllerTimeout, propose, rejectedCommand } from './admin-context.js';

export function settingsHandlers(context: AdminContext): Handlers<typeof settingsRoutes> {
  return {
    async settings(_, timeoutMs) {
      const response = await context.controller.members(timeoutMs);
      if (response === null) return controllerTimeout(context, 'unavailable');
      return ok(settingsView(response.settings));
    },

    async changeSettings({ rebuild_after: rebuildAfter, auto_replace: autoReplace }, timeoutMs) {
      const deadline = new Deadline(context.clock, timeoutMs);
      const before = await context.controller.members(timeoutMs);
      if (before === null) return controllerTimeout(context, 'no_leader');
      // Below level 1 the setting is off, and older nodes do not have the field.
      const setsAutoReplace = autoReplace !== undefined && (autoReplace || activeLevel(before.map) >= 1);
      const error = setsAutoReplace ? context.maps.requireLevel(1, 'auto_replace') : null;
      if (error !== null) return { ok: false, error };
      const change = {
        ...(rebuildAfter !== undefined && {
          rebuildAfter_ms: rebuildAfter === null ? null : parseDuration(rebuildAfter),
        }),
        ...(setsAutoReplace && { autoReplace }),
      };
      const after = ok(settingsView({ ...before.settings, ...change }));
      if (Object.keys(change).length === 0) return after;
      const command = { kind: 'change_settings', ...change } as const;
      const applied = await propose(context, command, deadline.remainingMs, '/v1/admin/settings');
      if (!applied.ok) return applied;
      const { result } = applied.value;
      return result.kind === 'ok' ? after : rejectedCommand(context, result);
    },
  };
}

const settingsView = ({ rebuildAfter_ms: rebuildAfterMs, autoReplace = false }: ClusterSettings): SettingsView => ({
  rebuild_after: rebuildAfterMs === null ? null : formatDuration(rebuildAfterMs),
  auto_replace: autoReplace,
});
