/** Lists and changes the prefixes that only their mirrors may write. See docs/design/mirror.md. */
import {
  ALL_SLOTS,
  activeLevel,
  formatSlots,
  LEVEL_6,
  NO_READ_ONLY,
  NO_SLOTS,
  type ShardMap,
  ShardUnavailable,
  type SlotRanges,
  shardName,
  subtractSlots,
} from '../../../shardctrl/index.ts';
import { type Principal, toRead, toWrite } from '../../api/auth/access.ts';
import { boundedRange } from '../../api/data/key-range.ts';
import { checkpointKey } from '../../api/data/mirror-keys.ts';
import type { Handlers, ReadOnlyPrefixesView, readOnlyRoutes } from '../../api/index.ts';
import { type Failure, fail, ok } from '../../api/result.ts';
import { announceChange } from '../../auth/access-sync.ts';
import { shardMethods } from '../../cluster/replica/shard-methods.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { type AdminContext, latestMap, noMap, propose } from './admin-context.ts';

const ATTEMPT_MS = 1_000;
const POLL_MS = 50;

export function readOnlyHandlers(context: AdminContext): Handlers<typeof readOnlyRoutes> {
  const { clock, maps } = context;
  return {
    async readOnlyPrefixes(_, timeoutMs, principal) {
      // A mirror reads the list before each point, and must keep running while the controller is down. An outdated
      // list does no harm, because a change compares its epoch.
      const latest = await latestMap(context, Math.min(timeoutMs, ATTEMPT_MS));
      const map = latest.ok ? latest.value.map : maps.map;
      return map === null ? noMap(context) : ok(viewOf(map, principal));
    },

    async setReadOnly(input, timeoutMs, principal, isCancelled, caller) {
      const prefix = Buffer.from(input.prefix, 'base64');
      const denial = caller?.check([toWrite(boundedRange({ prefix })), toWrite(checkpointKey(prefix))]);
      if (denial) return denial;
      const deadline = new Deadline(clock, timeoutMs, isCancelled);
      const change = { hex: prefix.toString('hex'), isReadOnly: input.read_only, ifEpoch: input.if_epoch };
      const command = { kind: 'set_read_only', ...change } as const;
      const applied = await propose(context, command, timeoutMs, '/v1/read-only-prefixes', 'ok', 'layout_changed');
      if (!applied.ok) return applied;
      const { result } = applied.value;
      if (result.kind === 'layout_changed') return fail('precondition_failed', result.detail);
      await announceChange(context, deadline.limit(timeoutMs), 'map');
      const latest = await latestMap(context, deadline.limit(timeoutMs));
      if (!latest.ok) return latest;
      const { map } = latest.value;
      return (await awaitShards(context, (map.readOnly ?? NO_READ_ONLY).epoch, deadline)) ?? ok(viewOf(map, principal));
    },
  };
}

function viewOf(map: ShardMap, principal: Principal | undefined): ReadOnlyPrefixesView {
  const { epoch, prefixes } = map.readOnly ?? NO_READ_ONLY;
  const visible = prefixes.flatMap(({ hex, sinceEpoch }) => {
    const prefix = Buffer.from(hex, 'hex');
    if (principal?.allows(toRead(checkpointKey(prefix))) === false) return [];
    return { prefix: prefix.toString('base64'), id: `${map.clusterId}/${sinceEpoch}` };
  });
  return { supported: activeLevel(map) >= LEVEL_6, epoch, prefixes: visible };
}

/**
 * Waits until each slot has been served by a shard whose list is from `epoch` or later. A slot takes the list along
 * when it moves, so all of its later owners have that list too.
 */
async function awaitShards(
  { maps, shardClient }: AdminContext,
  epoch: number,
  deadline: Deadline,
): Promise<Failure | null> {
  const confirmedBy = (shard: number): Promise<SlotRanges> =>
    shardClient
      .call(shard, shardMethods.readOnly, { kind: 'read_only', shard, epoch }, deadline.limit(ATTEMPT_MS))
      .catch((error: unknown) => {
        if (error instanceof ShardUnavailable) return NO_SLOTS;
        throw error;
      });
  let missing = ALL_SLOTS;
  do {
    const confirmed = await Promise.all(maps.ownersOf(missing).map(({ id }) => confirmedBy(id)));
    missing = confirmed.reduce(subtractSlots, missing);
    if (missing.length === 0) return null;
  } while (await deadline.wait(POLL_MS));
  const shards = maps.ownersOf(missing).map(({ id }) => shardName(id));
  return fail('unavailable', `the change has not reached slots ${formatSlots(missing)} (${shards.join(', ')}) yet`);
}
