/** Handles the routes for the cluster-wide settings, which the controller stores. */
import { activeLevel, type ClusterSettings } from '../../../shardctrl/index.js';
import { formatDuration, parseDuration } from '../../api/duration.js';
import type { Handlers, SettingsView, settingsRoutes } from '../../api/index.js';
import { ok } from '../../api/result.js';
import { Deadline } from '../../cluster/rpc/deadline.js';
import { type AdminContext, controllerTimeout, propose, rejectedCommand } from './admin-context.js';

export function settingsHandlers(context: AdminContext): Handlers<typeof settingsRoutes> {
  return {
    async settings(_, timeoutMs) {
      const response = await context.controller.members(timeoutMs);
      if (response === null) return controllerTimeout(context, 'unavailable');
      return ok(settingsView(response.settings));
    },

    async changeSettings(
      { rebuild_after: rebuildAfter, auto_replace: autoReplace, auto_split_bytes: autoSplitBytes },
      timeoutMs,
    ) {
      const deadline = new Deadline(context.clock, timeoutMs);
      const before = await context.controller.members(timeoutMs);
      if (before === null) return controllerTimeout(context, 'no_leader');
      // Below level 1 these settings are off, and older nodes do not have the fields.
      const enabled = autoReplace ? 'auto_replace' : autoSplitBytes ? 'auto_split_bytes' : null;
      const error = enabled === null ? null : context.maps.requireLevel(1, enabled);
      if (error !== null) return { ok: false, error };
      const hasLevel = enabled !== null || activeLevel(before.map) >= 1;
      const change = {
        ...(rebuildAfter !== undefined && {
          rebuildAfterMs: rebuildAfter === null ? null : parseDuration(rebuildAfter),
        }),
        ...(hasLevel && autoReplace !== undefined && { autoReplace }),
        ...(hasLevel && autoSplitBytes !== undefined && { autoSplitBytes }),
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

const settingsView = ({
  rebuildAfterMs,
  autoReplace = false,
  autoSplitBytes = null,
}: ClusterSettings): SettingsView => ({
  rebuild_after: rebuildAfterMs === null ? null : formatDuration(rebuildAfterMs),
  auto_replace: autoReplace,
  auto_split_bytes: autoSplitBytes,
});
