/** The destination leader's side of a move: appends the source's pages, and the final install, to its log. */
import type { SlotResponse } from '../../../shardctrl/index.js';
import type { DiskSpaceGuard } from '../../cluster/map/disk-space-guard.js';
import type { LeaderResponse } from '../../cluster/map/leader-call.js';
import type { shardMethods } from '../../cluster/replica/shard-methods.js';
import type { RequestOf } from '../../cluster/rpc/typed-rpc.js';
import type { Throttle } from '../../cluster/throttle/throttle.js';
import { addsData, decodeCommand } from '../../storage/store/index.js';
import type { LocalShards } from './local-shards.js';
import { workOf } from './page-stream.js';

interface DestinationOptions {
  readonly shards: LocalShards;
  readonly diskGuard: Pick<DiskSpaceGuard, 'acceptsWrites'>;
  readonly throttle: Throttle;
  /** Wakes requests that are waiting for a slot. */
  readonly onSlotsChanged: () => void;
}

/** Proposes the commands together, so that they share a commit. Returns the first rejection, or the last result. */
export async function importPage(
  { shards, diskGuard, throttle, onSlotsChanged }: DestinationOptions,
  { shard, commands }: RequestOf<typeof shardMethods.page>,
): Promise<LeaderResponse<SlotResponse>> {
  // A nearly full disk rejects pages, but not the last one, which comes with the Install. Clients are waiting for the
  // frozen slots, and that page is small.
  if (commands.every(addsData) && !diskGuard.acceptsWrites(shard)) return shards.redirect(shard);
  const responses = await Promise.all(commands.map((command) => shards.propose(shard, Buffer.from(command))));
  const last = responses.at(-1)!;
  // If this is a retry of a successful install, the page is rejected as stale, which does not matter.
  if (last.ok && last.value.kind === 'installed') {
    onSlotsChanged();
    return last;
  }
  for (const decoded of commands.map((command) => decodeCommand(command))) {
    if ('command' in decoded && decoded.command.kind === 'page')
      throttle.charge('import', workOf(decoded.command.records));
  }
  return responses.find((response) => !response.ok || response.value.kind !== 'ok') ?? last;
}
