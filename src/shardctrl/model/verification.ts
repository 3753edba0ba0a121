/** What the controller stores about the verification of each shard, as JSON. All times are cluster time. */
import type { GroupId, NodeId, ReplicaId } from '../../raft/index.ts';

export interface VerificationRecord {
  readonly shard: GroupId;
  /** `pending` until the first attempt. `differences` stays until all replicas are found to be equal. */
  readonly result: 'pending' | 'clean' | 'differences' | 'incomplete';
  /** What differs or could not be compared. Never contains keys, because the `monitor` role can read it. */
  readonly detail: string | null;
  /** When all replicas were last compared. Until then, when the shard's first interval began. */
  readonly sinceMs: number;
  /** The latest attempt: its end, the log index of its checkpoint, and the shard's members at its start. */
  readonly attempt: { readonly atMs: number; readonly index: number; readonly seen: readonly ReplicaId[] } | null;
  /** The latest rebuild that a verification has started. */
  readonly rebuild: { readonly atMs: number; readonly node: NodeId } | null;
}

export const sameReplicas = (a: readonly ReplicaId[], b: readonly ReplicaId[]): boolean =>
  a.length === b.length && a.every((replica) => b.includes(replica));
