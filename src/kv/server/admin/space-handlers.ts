/** Handles the routes for the sizes of folders and for quotas. See docs/design/quotas.md. */
import { type ControllerCommand, LEVEL_6 } from '../../../shardctrl/index.ts';
import { toRead } from '../../api/auth/access.ts';
import { boundedRange } from '../../api/data/key-range.ts';
import type { Handlers, QuotasView, spaceRoutes } from '../../api/index.ts';
import { MAX_KEY_BYTES } from '../../api/limits/cluster-limits.ts';
import { fail, ok, type Result } from '../../api/result.ts';
import { decodeText } from '../../api/text/base64.ts';
import { encodedKey } from '../../api/text/key-json.ts';
import { announceChange } from '../../auth/access-sync.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { type AdminContext, latestMap, noMap, propose } from './admin-context.ts';

/** How long a change waits for the stored keys to be counted. It takes effect for a large prefix as the count proceeds. */
const COUNT_WAIT_MS = 1_000;
const POLL_MS = 50;

type QuotaChange = Omit<Extract<ControllerCommand, { kind: 'change_quotas' }>, 'kind'>;

const viewOf = ({ quotaUsage }: AdminContext): QuotasView => ({
  quotas: quotaUsage.quotas.map(({ prefix, limitBytes, ledger }) => ({
    prefix,
    limit_bytes: limitBytes,
    used_bytes: ledger.usedBytes,
    counting: !ledger.isCounted,
  })),
});

/** Changes the quotas, and waits until the healthy nodes enforce them. */
export async function changeQuotas(
  context: AdminContext,
  change: QuotaChange,
  deadline: Deadline,
): Promise<Result<QuotasView>> {
  const { clock, maps, quotaUsage } = context;
  const error = maps.requireLevel(LEVEL_6, 'quotas');
  if (error !== null) return { ok: false, error };
  const command = { kind: 'change_quotas', ...change } as const;
  const applied = await propose(context, command, deadline.remainingMs, '/v1/admin/quotas', 'ok');
  if (!applied.ok) return applied;
  await announceChange(context, deadline.remainingMs, 'map');
  const counting = new Deadline(clock, Math.min(COUNT_WAIT_MS, deadline.remainingMs / 2));
  while (quotaUsage.quotas.some(({ ledger }) => !ledger.isCounted) && (await counting.wait(POLL_MS)))
    await quotaUsage.refresh();
  if (change.set.length > 0) await quotaUsage.refreshEverywhere(deadline.limit(COUNT_WAIT_MS));
  return ok(viewOf(context));
}

export function spaceHandlers(context: AdminContext): Handlers<typeof spaceRoutes> {
  const { clock, maps, quotaUsage } = context;
  return {
    async usage({ depth, limit, exact, ...input }, timeoutMs, principal, isCancelled, caller) {
      const prefix = decodeText(input.prefix, input.prefix_encoding);
      if (prefix === null) return fail('invalid_argument', `prefix: is not valid ${input.prefix_encoding}`);
      if (prefix.length > MAX_KEY_BYTES) return fail('key_too_large', `prefix: exceeds ${MAX_KEY_BYTES} bytes`);
      const denial = caller?.check([toRead(boundedRange({ prefix }))]);
      if (denial) return denial;
      const error = maps.requireLevel(LEVEL_6, 'the sizes of folders');
      if (error !== null) return { ok: false, error };
      const query = { prefix, delimiter: Buffer.from(input.delimiter), depth, limit, exact };
      const sizes = await context.folderSizes(query, principal?.id ?? '', new Deadline(clock, timeoutMs, isCancelled));
      if (!sizes.ok) return sizes;
      const { total, folders, isExact, hasMore } = sizes.value;
      return ok({
        keys: total.keys,
        bytes: total.bytes,
        exact: isExact,
        folders: folders.map(({ name, keys, bytes }) => {
          const { key, key_encoding: encoding } = encodedKey(Buffer.concat([prefix, Buffer.from(name, 'latin1')]));
          return { prefix: key, prefix_encoding: encoding, keys, bytes };
        }),
        more: hasMore,
      });
    },

    async quotas() {
      if (maps.map === null) return noMap(context);
      await quotaUsage.refresh();
      return ok(viewOf(context));
    },

    setQuota: ({ prefix, limit_bytes: limitBytes }, timeoutMs) =>
      changeQuotas(context, { remove: [], set: [{ prefix, limitBytes }] }, new Deadline(clock, timeoutMs)),

    async removeQuota({ prefix }, timeoutMs) {
      const deadline = new Deadline(clock, timeoutMs);
      const latest = await latestMap(context, timeoutMs);
      if (!latest.ok) return latest;
      if (!latest.value.map.quotas?.some((quota) => quota.prefix === prefix))
        return fail('not_found', `the prefix ${JSON.stringify(prefix)} has no quota`);
      return changeQuotas(context, { remove: [prefix], set: [] }, deadline);
    },
  };
}
