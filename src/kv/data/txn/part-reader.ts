/**
 * The replica's side of a read-only transaction (see read-only.ts). It evaluates a *part*, which is some of the
 * transaction's comparisons and gets on one shard, on a leader or a follower. If a read has several parts, a
 * *confirmation* follows: a second call that checks that the part's keys have not changed since they were read.
 */

import * as z from 'zod';
import { type Replica, readBarrier } from '../../../raft/index.ts';
import { SlotState } from '../../../shardctrl/index.ts';
import { earlierExpiry } from '../../api/data/expiry-time.ts';
import { awaitUnlock } from '../../cluster/executor/locked-reads.ts';
import { countReads, type RequestCounter } from '../../cluster/executor/request-counter.ts';
import { positionOf } from '../../cluster/replica/session-position.ts';
import { readState } from '../../cluster/replica/state-access.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { Semaphore } from '../../cluster/rpc/semaphore.ts';
import { defineMethod, Method, type RequestOf } from '../../cluster/rpc/typed-rpc.ts';
import {
  decodePart,
  isInRanges,
  type KvStateMachine,
  keysOf,
  type LockKey,
  lockKeyOf,
  nameRange,
  type Prepared,
  type ReadPart,
  type TxnPart,
} from '../../storage/store/index.ts';
import { bytes } from '../list/page-reader.ts';
import { isFresh, type SnapshotService } from '../snapshot-reads/snapshot-service.ts';
import { MAX_RANGE_READS } from './participant.ts';

const responseSchema = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('read'),
    /** The results of the comparisons, and of the gets in both branches. */
    vote: z.custom<ReadPart['vote']>((vote) => typeof vote === 'object' && vote !== null),
    /** The shard's clock at the time of the read. */
    clockMs: z.number(),
    /** The earliest time at which one of the keys expires, or 0 if no key has an expiry. */
    expiresMs: z.number(),
    /** The log index after which a confirmation has to look for changes. 0 if the read needs no confirmation. */
    index: z.number(),
    /** The replica's log position, for the client's session token. */
    position: z.string(),
  }),
  z.object({ kind: z.literal('not_serving'), slot: z.number(), isImporting: z.boolean() }),
  z.object({ kind: z.literal('too_large'), detail: z.string() }),
  /**
   * Both mean that a key is locked. `stuck` means that the lock is too old to be explained by contention, so delaying
   * other transactions would not free the key.
   */
  z.object({ kind: z.enum(['stuck', 'locked']) }),
]);
export type PartResponse = z.infer<typeof responseSchema>;

/** The response is null if the node has no replica that can serve the read now. */
export const readPartMethod = defineMethod(
  Method.ReadPart,
  z.object({
    shard: z.number(),
    part: bytes,
    /**
     * Set if the part is just one get for each key: for each get, the revision whose value the caller already has. The
     * response omits the value of a key that still has that revision.
     */
    knownRevisions: z.array(z.number()).optional(),
    /** True if this part is the whole read. No confirmation follows then. */
    isAlone: z.boolean(),
    /** True if the replica may skip the read barrier, because the confirmation finds any write that it has missed. */
    mayLag: z.boolean(),
    timeoutMs: z.number(),
  }),
  responseSchema.nullable(),
);
export type PartRequest = RequestOf<typeof readPartMethod>;

interface PartReaderOptions {
  readonly snapshots: SnapshotService;
  readonly load: RequestCounter;
}

export function servePartReads(options: PartReaderOptions): void {
  const rangeReads = new Semaphore(MAX_RANGE_READS);
  options.snapshots.options.rpc.serve(readPartMethod, (request) => readLocalPart(options, request, rangeReads));
}

/** Waits until the replica is current, the keys are unlocked and their records are in memory, and then reads them. */
async function readLocalPart(
  options: PartReaderOptions,
  request: PartRequest,
  rangeReads: Semaphore,
): Promise<PartResponse | null> {
  const { snapshots } = options;
  const { clock, host, leaders } = snapshots.options;
  const [part, deadline] = [decodePart(request.part), new Deadline(clock, request.timeoutMs)];
  const replica = leaders.localReplica(request.shard);
  if (replica === undefined) return null;
  if (!(request.mayLag && isFresh(replica)) && !(await readBarrier(replica, clock, request.timeoutMs))) return null;
  const keys = request.knownRevisions ? part.success.map(lockKeyOf) : keysOf(part);
  return readState(host, replica, async (machine) => {
    // The holder of a lock may have committed already, so the stored value of a locked key may be outdated.
    const holders = holdersOf(machine, part, keys);
    if (holders.size > 0) {
      const unlocked = await Promise.all([...holders].map((holder) => awaitUnlock(clock, replica, holder)));
      if (replica.halted) return null;
      const remaining = [...holders].filter((_, i) => !unlocked[i]);
      if (remaining.length > 0)
        return { kind: remaining.some((holder) => snapshots.isStuck(holder)) ? 'stuck' : 'locked' };
    }
    const readKeys = () => evaluate(options, replica, machine, part, keys, request);
    const { ranges } = part;
    if (ranges === undefined) return machine.withRecords(part, readKeys, request.knownRevisions);
    return rangeReads.run('', deadline, () =>
      machine.withRecords(part, async () => {
        const read = readKeys();
        if (read?.kind !== 'read') return read;
        // Nothing has been awaited, so the ranges are read from the same state as the keys.
        const vote = await machine.readRanges(ranges, () => !deadline.isExpired());
        if (vote === null || !('tallies' in vote)) return vote && { kind: 'too_large', detail: vote.detail };
        return {
          ...read,
          vote: { ...read.vote, ranges: vote },
          expiresMs: earlierExpiry(read.expiresMs, vote.expiresMs),
        };
      }),
    );
  });
}

/** Returns the transactions that have locked a key of the part, or a key in its ranges. */
function holdersOf({ txns }: KvStateMachine, { ranges }: TxnPart, keys: readonly LockKey[]): Set<Prepared> {
  const holders = new Set(keys.flatMap(({ name }) => txns.locks.get(name) ?? []));
  if (ranges === undefined) return holders;
  const names = ranges.map(nameRange);
  for (const [name, holder] of txns.locks) if (isInRanges(names, name)) holders.add(holder);
  return holders;
}

/** Reads all keys from one state. The replica may have changed during the waits, so it is checked again. */
function evaluate(
  { snapshots, load }: PartReaderOptions,
  replica: Replica,
  machine: KvStateMachine,
  part: TxnPart,
  keys: readonly LockKey[],
  { isAlone, knownRevisions, timeoutMs }: PartRequest,
): PartResponse | null {
  if (replica.stopped || replica.failure !== null || replica.machine !== machine) return null;
  const slot = keys.find((key) => !machine.serves(key.slot))?.slot;
  if (slot !== undefined)
    return { kind: 'not_serving', slot, isImporting: machine.stateOf(slot) === SlotState.Importing };
  // A key may have been locked since the read barrier. A read of a single key can ignore that lock: like a GET, the
  // read is ordered before the lock's transaction. With several keys that is unsafe, because another key may already
  // show a write that followed that transaction.
  const isGet = isAlone && keys.length === 1 && part.ranges === undefined;
  if (!isGet && holdersOf(machine, part, keys).size > 0) return { kind: 'locked' };
  countReads(load, keys);
  const index = isAlone ? 0 : snapshots.mark(replica, part.ranges ? timeoutMs : 0);
  const position = positionOf(replica, snapshots.options.maps);
  const read = machine.readPart(part, keys, knownRevisions);
  return read.kind === 'read' ? { ...read, index, position } : { kind: 'too_large', detail: read.detail };
}
