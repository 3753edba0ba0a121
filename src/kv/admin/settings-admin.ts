/** What operators set for the whole cluster, and what is set: both go through the controller. */

import { formatDuration } from '../api/duration.js';
import type { ApiError, Result, SettingsRequest, SettingsView } from '../api/index.js';
import type { ControllerClient } from '../cluster/controller-client.js';

type Failure = { readonly ok: false; readonly error: ApiError };
const fail = (code: ApiError['code'], detail: string): Failure => ({ ok: false, error: { code, detail } });

const AWAY = 'the controller did not answer in time: a majority of its members may be away';

export class SettingsAdmin {
  readonly #controller: Pick<ControllerClient, 'propose' | 'members'>;

  constructor(controller: Pick<ControllerClient, 'propose' | 'members'>) {
    this.#controller = controller;
  }

  async settings(timeoutMs: number): Promise<Result<SettingsView>> {
    const answer = await this.#controller.members(timeoutMs);
    return answer === null ? fail('unavailable', AWAY) : { ok: true, value: viewOf(answer.settings.rebuildAfter_ms) };
  }

  async change({ rebuildAfter_ms: rebuildAfterMs }: SettingsRequest, timeoutMs: number): Promise<Result<SettingsView>> {
    const answer = await this.#controller.propose(
      { kind: 'change_settings', rebuildAfter_ms: rebuildAfterMs },
      timeoutMs,
    );
    if (answer.kind === 'unavailable') return fail('no_leader', AWAY);
    if (answer.kind === 'unknown') {
      return fail('outcome_unknown', 'the controller did not confirm the settings: ask for them, or set them again');
    }
    const { result } = answer;
    switch (result.kind) {
      case 'ok':
        return { ok: true, value: viewOf(rebuildAfterMs) };
      case 'malformed':
        return fail('invalid_argument', result.detail);
      case 'not_initialised':
        return fail('unavailable', 'the cluster is being made: it has no settings yet');
      default:
        return fail('internal', `unexpected answer of the controller: ${result.kind}`);
    }
  }
}

const viewOf = (rebuildAfterMs: number | null): SettingsView => ({
  rebuild_after: rebuildAfterMs === null ? null : formatDuration(rebuildAfterMs),
});
