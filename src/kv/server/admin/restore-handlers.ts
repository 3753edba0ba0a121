/** Handles the restore routes. The controller leader closes and opens the shards: see ../backup/restore. */
import {
  type ControllerCommand,
  committedRestore,
  isRestoring,
  type Restore,
  type ShardMap,
  ShardUnavailable,
} from '../../../shardctrl/index.ts';
import type { Handlers, InputOf, RestoreView, restoreRoutes } from '../../api/index.ts';
import { fail, ok, type Result } from '../../api/result.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { loadPage } from '../../maintenance/restore/load-page.ts';
import { type AdminContext, latestMap, noMap, propose } from './admin-context.ts';

type Outcome = Promise<Result<RestoreView>>;

export const restoreView = ({ id, backup, phase, keys, revision, reason }: Restore): RestoreView => ({
  id: `r${id}`,
  backup,
  phase,
  keys,
  revision: String(revision),
  reason,
});

const numberOf = (id: string | null): number => (id === null ? 0 : Number(id.slice(1)));
const isCommitted = ({ phase }: Pick<Restore, 'phase'>): boolean => phase === 'opening' || phase === 'done';
const wrongPhase = ({ id, phase }: RestoreView) => fail('conflict', `restore ${id} is ${phase}`);

export function restoreHandlers(context: AdminContext): Handlers<typeof restoreRoutes> {
  const request = (timeoutMs: number) => new RestoreRequest(context, timeoutMs);
  return {
    latestRestore: (_, timeoutMs) => request(timeoutMs).latest(),
    async ancestry() {
      const { map } = context.maps;
      if (map === null) return noMap(context);
      const restore = committedRestore(map);
      return ok({ backup: restore?.backup ?? null, ancestors: restore?.ancestors ?? [] });
    },
    beginRestore: (input, timeoutMs) => request(timeoutMs).begin(input).catch(unavailable),
    loadRestore: ({ id, upload }, timeoutMs) => request(timeoutMs).load(id, upload).catch(unavailable),
    commitRestore: ({ id }, timeoutMs) => request(timeoutMs).commit(id).catch(unavailable),
    abortRestore: ({ id }, timeoutMs) => request(timeoutMs).abort(id),
  };
}

function unavailable(error: unknown): Result<never> {
  if (error instanceof ShardUnavailable) return fail('unavailable', error.message);
  throw error;
}

class RestoreRequest {
  readonly #context: AdminContext;
  readonly #deadline: Deadline;

  constructor(context: AdminContext, timeoutMs: number) {
    this.#context = context;
    this.#deadline = new Deadline(context.clock, timeoutMs);
  }

  async latest(): Promise<Result<{ restore: RestoreView | null }>> {
    const map = await this.#newestMap();
    return map.ok ? ok({ restore: map.value.restore ? restoreView(map.value.restore) : null }) : map;
  }

  async begin({ clock_ms: createdMs, ancestors, ...input }: InputOf<typeof restoreRoutes.beginRestore>): Outcome {
    const map = await this.#newestMap();
    if (!map.ok) return map;
    // Each shard checks again as it closes. This check spares a cluster that is in use any interruption.
    const keys = isRestoring(map.value) ? 0 : await this.#countKeys(map.value);
    const fields = {
      ...input,
      createdMs,
      after: numberOf(input.after),
      ...(ancestors && { ancestors: [...ancestors] }),
    };
    if (keys === 0) return this.#propose({ kind: 'begin_restore', ...fields });
    const { restore } = map.value;
    const note =
      restore?.backup === input.backup && isCommitted(restore) ? ', and this backup was restored into it' : '';
    return fail('conflict', `the cluster is not empty: it has ${keys} ${keys === 1 ? 'key' : 'keys'}${note}`);
  }

  load(id: string, page: Buffer): Outcome {
    return this.#withRestore(id, async (restore, map) => {
      if (restore.phase !== 'loading') return wrongPhase(restoreView(restore));
      const failure = await loadPage(this.#context, map, restore, page, this.#deadline.remainingMs);
      return failure ?? ok(restoreView(restore));
    });
  }

  commit(id: string): Outcome {
    return this.#withRestore(id, async (restore, map) => {
      if (isCommitted(restore)) return ok(restoreView(restore));
      if (restore.phase !== 'loading') return wrongPhase(restoreView(restore));
      const keys = await this.#countKeys(map);
      if (keys !== restore.keys) return fail('conflict', `restore ${id} has loaded ${keys} of ${restore.keys} keys`);
      const result = await this.#propose({ kind: 'advance_restore', id: restore.id, phase: 'opening' });
      return result.ok && !isCommitted(result.value) ? wrongPhase(result.value) : result;
    });
  }

  abort(id: string): Outcome {
    return this.#withRestore(id, async (restore) => {
      const reason = 'requested by an operator';
      const result = await this.#propose({ kind: 'advance_restore', id: restore.id, phase: 'aborting', reason });
      return result.ok && isCommitted(result.value) ? wrongPhase(result.value) : result;
    });
  }

  async #withRestore(id: string, use: (restore: Restore, map: ShardMap) => Outcome): Outcome {
    const map = await this.#newestMap();
    if (!map.ok) return map;
    const { restore } = map.value;
    return restore?.id === numberOf(id)
      ? use(restore, map.value)
      : fail('not_found', `${id} is not the latest restore`);
  }

  async #newestMap(): Promise<Result<ShardMap>> {
    const newest = await latestMap(this.#context, this.#deadline.remainingMs);
    return newest.ok ? ok(newest.value.map) : newest;
  }

  async #countKeys({ shards }: ShardMap): Promise<number> {
    const { remainingMs } = this.#deadline;
    const stats = await Promise.all(
      shards.map(({ id, slots }) => this.#context.shards.slotStats(id, slots, remainingMs)),
    );
    return stats.flat().reduce((sum, { keys }) => sum + keys, 0);
  }

  async #propose(command: ControllerCommand): Outcome {
    const applied = await propose(this.#context, command, this.#deadline.remainingMs, '/v1/admin/restore', 'restore');
    return applied.ok ? ok(restoreView(applied.value.result.restore)) : applied;
  }
}
