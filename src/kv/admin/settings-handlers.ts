/** Handles the routes for the cluster-wide settings, which the controller stores. */
import { formatDuration, parseDuration } from '../api/duration.js';
import type { Handlers, SettingsView, settingsRoutes } from '../api/index.js';
import { ok } from '../api/result.js';
import { type AdminContext, controllerTimeout, propose, rejectedCommand } from './admin-context.js';

export function settingsHandlers(context: AdminContext): Handlers<typeof settingsRoutes> {
  return {
    async settings(_, timeoutMs) {
      const response = await context.controller.members(timeoutMs);
      if (response === null) return controllerTimeout(context, 'unavailable');
      return ok(settingsView(response.settings.rebuildAfter_ms));
    },

    async changeSettings({ rebuild_after: rebuildAfter }, timeoutMs) {
      const rebuildAfterMs = rebuildAfter === null ? null : parseDuration(rebuildAfter);
      const command = { kind: 'change_settings', rebuildAfter_ms: rebuildAfterMs } as const;
      const applied = await propose(context, command, timeoutMs, '/v1/admin/settings');
      if (!applied.ok) return applied;
      const { result } = applied.value;
      return result.kind === 'ok' ? ok(settingsView(rebuildAfterMs)) : rejectedCommand(context, result);
    },
  };
}

const settingsView = (rebuildAfterMs: number | null): SettingsView => ({
  rebuild_after: rebuildAfterMs === null ? null : formatDuration(rebuildAfterMs),
});
