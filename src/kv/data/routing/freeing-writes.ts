/**
 * Gives a write that a full disk has rejected a second chance if it seems to free space, as when it shrinks a value or
 * deletes one key and decrements another. The write is sent again with `MUST_FREE`, and the shard checks that when it
 * applies it. The estimate here only keeps the writes that add data out of the log, for which there is no space.
 */
import { asBuffer } from '../../../raft/byte-reader.ts';
import type { GroupId } from '../../../raft/index.ts';
import { LEVEL_6, slotOfKey } from '../../../shardctrl/index.ts';
import { limitsOf, MUST_FREE } from '../../api/data/growth-limits.ts';
import { ANY_REVISION } from '../../api/data/keys.ts';
import { valueBytesOf } from '../../api/data/op-traits.ts';
import type { GetRequest, KvOutcome, RequestContext, TxnOp } from '../../api/index.ts';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';
import { encodeCommand, lockName, mayGrow } from '../../storage/store/index.ts';
import type { Operation } from './operation.ts';

/** A transaction up to this size that deletes a key costs the log about as much as a deletion, and is not estimated. */
const MAX_UNESTIMATED_BYTES = 2_048;
/** What a transaction may add on a full shard while it frees more elsewhere. */
const MAX_MOVED_BYTES = 4_096;
const CONCURRENT_READS = 64;
const READ_TIMEOUT_MS = { linearizable: 2_000, stale: 100 } as const;

export interface FreeingOptions {
  readonly maps: Pick<ShardMapCache, 'level' | 'ownerOf'>;
  readonly isFull: (shard: GroupId) => boolean;
  readonly get: (request: GetRequest, context: RequestContext) => Promise<KvOutcome>;
}

/** By `lockName`. Null for a missing key. */
type Stored = Map<string, { readonly valueBytes: number; readonly revision: number } | null>;

const mayShrink = ({ kind }: TxnOp): boolean =>
  kind === 'delete' || kind === 'put' || kind === 'splice' || kind === 'copy';

function estimateGrowth(op: TxnOp, stored: Stored): number {
  if (!mayShrink(op)) return op.kind === 'append' ? op.key.length + valueBytesOf(op) : 0;
  const old = stored.get(lockName(op.key));
  const keptBytes = op.kind === 'splice' ? op.headBytes + op.tailBytes : 0;
  const after = op.kind === 'delete' ? 0 : op.key.length + keptBytes + valueBytesOf(op);
  return after - (old ? op.key.length + old.valueBytes : 0);
}

function seemsToFree({ maps, isFull }: FreeingOptions, ops: readonly TxnOp[], stored: Stored): boolean {
  const growthOf = (some: readonly TxnOp[]): number => some.reduce((sum, op) => sum + estimateGrowth(op, stored), 0);
  const byShard = Map.groupBy(ops, ({ key }) => maps.ownerOf(slotOfKey(key)));
  return (
    growthOf(ops) < 0 && byShard.entries().every(([shard, own]) => growthOf(own) <= MAX_MOVED_BYTES || !isFull(shard))
  );
}

/** Resolves to null if a key cannot be read. */
async function readSizes(
  { get }: FreeingOptions,
  ops: readonly TxnOp[],
  consistency: keyof typeof READ_TIMEOUT_MS,
  operation: Operation,
): Promise<Stored | null> {
  const context = { requestId: operation.context.requestId, noForward: false, timeoutMs: READ_TIMEOUT_MS[consistency] };
  const stored: Stored = new Map();
  for (let from = 0; from < ops.length; from += CONCURRENT_READS) {
    const keys = ops.slice(from, from + CONCURRENT_READS).map(({ key }) => asBuffer(key));
    const outcomes = await Promise.all(
      keys.map((key) =>
        get({ kind: 'get', key, consistency, maxStalenessMs: null, knownRevision: ANY_REVISION }, context),
      ),
    );
    if (operation.finished || outcomes.some(({ kind }) => kind === 'failed')) return null;
    for (const [i, found] of outcomes.entries()) {
      const size =
        found.kind === 'found'
          ? { valueBytes: found.omittedBytes ?? found.value.length, revision: found.revision }
          : null;
      stored.set(lockName(keys[i]!), size);
    }
  }
  return stored;
}

/** Returns the revisions that the request expects of existing keys. */
function expectedRevisions({ request }: Operation): { readonly key: Uint8Array; readonly revision: number }[] {
  if (request.kind === 'txn')
    return request.part.compare.flatMap((test) => ('revision' in test && test.revision > 0 ? test : []));
  return 'condition' in request && request.condition.kind === 'revision'
    ? [{ key: request.key, ...request.condition }]
    : [];
}

const limited = <Op extends TxnOp>(op: Op): Op =>
  mayGrow(op) || op.kind === 'delete' ? { ...op, limits: [...(limitsOf(op) ?? []), MUST_FREE] } : op;

const limitedBranch = (ops: readonly TxnOp[]): readonly TxnOp[] => (ops.some(mayGrow) ? ops.map(limited) : ops);

/**
 * Resolves to the operation's command with `MUST_FREE`, or to null if the operation seems to add data.
 * @param consistency how to read the sizes of its keys
 */
export async function asFreeingCommand(
  options: FreeingOptions,
  operation: Operation,
  consistency: keyof typeof READ_TIMEOUT_MS,
): Promise<Buffer | null> {
  const { request } = operation;
  if (options.maps.level < LEVEL_6 || request.kind === 'batch' || request.kind === 'command' || request.kind === 'get')
    return null;
  const branches: (readonly TxnOp[])[] =
    request.kind === 'txn' ? [request.part.success, request.part.failure] : [[request]];
  const shrinking = branches.flat().filter(mayShrink);
  if (operation.valueBytes > MAX_UNESTIMATED_BYTES || !shrinking.some(({ kind }) => kind === 'delete')) {
    const stored = await readSizes(options, shrinking, consistency, operation);
    if (stored === null) return null;
    // If a key has changed since the client read it, the sizes say nothing about the client's intent. The client must
    // learn of the conflict, and then computes its write anew.
    const hasChanged = expectedRevisions(operation).some(({ key, revision }) => {
      const now = stored.get(lockName(key));
      return now !== undefined && now?.revision !== revision;
    });
    if (!hasChanged && !branches.some((ops) => seemsToFree(options, ops, stored))) return null;
  }
  if (request.kind !== 'txn') return encodeCommand(limited(request), 0);
  const { part } = request;
  const freeing = { ...part, success: limitedBranch(part.success), failure: limitedBranch(part.failure) };
  return encodeCommand({ kind: 'txn', part: freeing, shard: 0 }, 0);
}
