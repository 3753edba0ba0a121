/** The destination leader's side of a move: appends the source's pages, and the final install, to its log. */
import { hash } from 'node:crypto';
import type { SlotResponse } from '../../../shardctrl/index.ts';
import type { DiskSpaceGuard } from '../../cluster/capacity/disk-space-guard.ts';
import type { LeaderResponse } from '../../cluster/map/leader-call.ts';
import type { shardMethods } from '../../cluster/replica/shard-methods.ts';
import type { RequestOf } from '../../cluster/rpc/typed-rpc.ts';
import type { Throttle } from '../../cluster/throttle/throttle.ts';
import { addsData, decodeCommand } from '../../storage/store/index.ts';
import type { LocalShards } from './local-shards.ts';
import { workOf } from './page-stream.ts';

interface DestinationOptions {
  readonly shards: LocalShards;
  readonly diskGuard: Pick<DiskSpaceGuard, 'acceptsWrites'>;
  readonly throttle: Throttle;
  /** Wakes requests that are waiting for a slot. */
  readonly onSlotsChanged: () => void;
}

type PageRequest = RequestOf<typeof shardMethods.page>;

/**
 * Returns the handler of page requests. Senders repeat a page after a timeout, and that retry waits for the proposal of
 * the first attempt. Appending it again would add work to a shard that is already slow, until no page succeeds in time.
 */
export function pageImporter(options: DestinationOptions) {
  const pending = new Map<string, Promise<LeaderResponse<SlotResponse>>>();
  return async (request: PageRequest): Promise<LeaderResponse<SlotResponse>> => {
    const leader = options.shards.leader(request.shard);
    if (leader === null) return options.shards.redirect(request.shard);
    // A proposal of an earlier term may never commit.
    const key = [request.shard, leader.term, ...request.commands.map((command) => hash('sha256', command))].join();
    const response = pending.get(key) ?? importPage(options, request).finally(() => pending.delete(key));
    pending.set(key, response);
    return response;
  };
}

/** Proposes the commands together, so that they share a commit. Returns the first rejection, or the last result. */
async function importPage(
  { shards, diskGuard, throttle, onSlotsChanged }: DestinationOptions,
  { shard, commands }: PageRequest,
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
