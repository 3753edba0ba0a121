/** Helpers for testing an invariant against stubbed replicas. */
import type { Invariant, ReplicaView } from './invariant.ts';

/** Presents a stub as a replica on node n1. */
export const view = (replica: unknown, group = 1): ReplicaView => ({ node: 'n1', group, replica }) as ReplicaView;

/** Runs the invariant on a cluster that consists of one changed replica. */
export const check = (invariant: Invariant, changed: ReplicaView): string | null =>
  invariant.check({ nowMs: 0, replicas: [changed], changed: [changed] });
