/** Defines when a shard is overloaded. */

import type { GroupId } from '../../raft/index.ts';

/** Requests per second, or bytes stored. */
export type Resource = 'load' | 'bytes';
export const RESOURCES: readonly Resource[] = ['load', 'bytes'];

/** A shard's fair and actual shares, as fractions of the cluster total. */
export interface ShardShares {
  readonly id: GroupId;
  readonly fair: number;
  load: number;
  bytes: number;
}

/** Each slot's fraction of the cluster total; all 0 if the total is too small to compare. */
export interface SlotShares {
  readonly load: Float64Array;
  readonly bytes: Float64Array;
}

/** Tolerance for floating-point summation error. */
export const EPSILON = 1e-9;

export const isOverloaded = (shard: ShardShares, resource: Resource, limit: number): boolean =>
  shard[resource] > shard.fair * (1 + limit) + EPSILON;
