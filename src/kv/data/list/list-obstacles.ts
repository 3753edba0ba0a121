/** Records what has delayed one list, so that its error can name the cause if it runs out of time. */
import type { GroupId, NodeId } from '../../../raft/index.ts';
import { countSlots, type SlotRanges } from '../../../shardctrl/index.ts';
import type { ApiError, RequestContext } from '../../api/index.ts';
import { UNLIMITED } from '../../api/limits/allowance.ts';
import { lockedError } from '../routing/operation.ts';
import { conflictError, unavailableError } from '../snapshot-reads/replica-reads.ts';
import type { SnapshotOptions } from '../snapshot-reads/snapshot-service.ts';

export class ListObstacles {
  /** The shards that could not be read or confirmed in the latest round. */
  failedShards: GroupId[] = [];
  /** The first shard that returned nothing because a transaction has locked the first key of the range. */
  lockedShard: GroupId | null = null;
  /** The latest complete page failed its confirmation because of a conflict. */
  hasConflict = false;
  /** In some round, a replica was too busy with other lists to read its page. */
  hadBusyReplica = false;
  /** A node that no longer has its view of the list's snapshot. */
  lostViewNode: NodeId | null = null;
  readonly #context: RequestContext;
  readonly #shortagesAtStart: number;

  constructor(context: RequestContext) {
    this.#context = context;
    this.#shortagesAtStart = (context.allowance ?? UNLIMITED).shortages;
  }

  /** @param missing the slots that the list has no page for */
  timeoutError(options: SnapshotOptions, missing: SlotRanges): ApiError {
    const { timeoutMs, allowance = UNLIMITED } = this.#context;
    if (this.lockedShard !== null) return lockedError(this.lockedShard, timeoutMs);
    const error = this.#latestError(options, missing);
    // Under overload the time can run out at any step, so the latest error would be misleading, unless it is an outage.
    const isOverloaded = this.hadBusyReplica || allowance.shortages > this.#shortagesAtStart;
    const isOutage = error.code === 'no_leader' || options.maps.map === null;
    if (!isOverloaded || isOutage || this.#context.isCancelled?.()) return error;
    const detail = `too many requests are in flight to complete this list within ${timeoutMs} ms; retry later`;
    return { code: 'overloaded', detail };
  }

  #latestError(options: SnapshotOptions, missing: SlotRanges): ApiError {
    const { timeoutMs } = this.#context;
    if (this.hasConflict) return conflictError(timeoutMs);
    const detail = `${countSlots(missing)} slots were still migrating after ${timeoutMs} ms`;
    const { epoch } = options.maps;
    return unavailableError(options, this.failedShards, timeoutMs) ?? { code: 'slot_moving', detail, epoch };
  }
}
