/** The calls from the coordinator of a recovery to the survivors. Property names are part of the peer protocol. */
import * as z from 'zod';
import type { ConfState, GroupId, NodeId } from '../../../raft/index.ts';
import type { LogPosition, NodeEntry, ShardMap, SlotRanges } from '../../../shardctrl/index.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';
import type { CommittedTxn, Decision, SlotCopy, TxnId } from '../../storage/store/index.ts';

export interface ReplicaReport {
  readonly node: NodeId;
  readonly group: GroupId;
  readonly id: number;
  /** `leader`: confirmed by a majority, with settled members. `unconfirmed`: any other leader. */
  readonly role: 'leader' | 'unconfirmed' | 'follower' | 'sealed';
  readonly lastIndex: number;
  readonly lastTerm: number;
  readonly conf: ConfState;
  readonly clockMs: number;
}

export interface NodeReport {
  readonly node: NodeEntry;
  readonly clusterId: string | null;
  readonly minLevel: number;
  readonly map: ShardMap | null;
  readonly retired: readonly GroupId[];
  /** The members that the node remembers even without a map. */
  readonly peers: readonly Pick<NodeEntry, 'id' | 'peer' | 'incarnation'>[];
  readonly reaches: readonly NodeId[];
  readonly replicas: readonly ReplicaReport[];
  /** Groups whose replica has stopped although its files are intact. */
  readonly stopped: readonly GroupId[];
}

export interface ShardContents {
  readonly applied: number;
  readonly revision: number;
  readonly clockMs: number;
  readonly copies: readonly SlotCopy[];
  /** The shards from which slots have arrived, each with the log index of its latest freeze. */
  readonly sources: readonly LogPosition[];
  readonly prepared: readonly {
    readonly id: TxnId;
    readonly index: number;
    readonly clockMs: number;
    readonly startedMs: number;
    /** A shared commit is listed once for each member, always with the slots of all members. */
    readonly member?: number;
    readonly slots: SlotRanges;
    /** In the form of `LockKey.name`. */
    readonly keys: readonly string[];
  }[];
  readonly records: readonly { readonly id: TxnId; readonly decision: Decision | null }[];
}

export interface CommitPage {
  /** See `History.locateTime`. */
  readonly after: number;
  readonly keptSinceMs: number;
  readonly commits: readonly CommittedTxn[];
  /** The `after` of the next request, or null at the end of the history. */
  readonly through: number | null;
}

const count = z.int().min(0);
const bytes = z.custom<Uint8Array>((value) => value instanceof Uint8Array);
/** A request has no effect if the log no longer ends where the coordinator saw it end. */
const logEnd = { group: count, lastIndex: count };

/** A null response means "not now". All methods are idempotent. */
const method = <Op extends string, Shape extends z.ZodRawShape, T>(op: Op, request: Shape, response: z.ZodType<T>) =>
  defineMethod(Method.Recovery, z.object({ op: z.literal(op), ...request }), response.nullable());

export const recoveryMethods = {
  report: method('report', {}, z.custom<NodeReport>()),
  contents: method('contents', { group: count }, z.custom<ShardContents>()),
  /** Omits the commits whose parts all lie at or below their shard's `settled` index. */
  commits: method(
    'commits',
    {
      group: count,
      sinceMs: z.number(),
      after: count.nullable(),
      settled: z.array(z.tuple([count, count]).readonly()),
    },
    z.custom<CommitPage>(),
  ),
  seal: method('seal', logEnd, z.literal(true)),
  force: method('force', { ...logEnd, generation: count, commands: z.array(bytes) }, z.literal(true)),
  propose: method('propose', { group: count, command: bytes }, z.literal(true)),
};
