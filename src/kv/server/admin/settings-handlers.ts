/** Handles the routes for the cluster-wide settings, which the controller stores. */
import type { ClusterSettings } from '../../../shardctrl/index.js';
import type { Handlers, SettingsView, settingsRoutes } from '../../api/index.js';
import { ok } from '../../api/result.js';
import { formatDuration, parseDuration } from '../../api/text/duration.js';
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
      const change = {
        ...(rebuildAfter !== undefined && {
          rebuildAfterMs: rebuildAfter === null ? null : parseDuration(rebuildAfter),
        }),
        ...(autoReplace !== undefined && { autoReplace }),
        ...(autoSplitBytes !== undefined && { autoSplitBytes }),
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

const settingsView = ({ rebuildAfterMs, autoReplace, autoSplitBytes }: ClusterSettings): SettingsView => ({
  rebuild_after: rebuildAfterMs === null ? null : formatDuration(rebuildAfterMs),
  auto_replace: autoReplace,
  auto_split_bytes: autoSplitBytes,
});
