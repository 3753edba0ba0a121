/** The features of level 6, which must be off beside nodes of the previous release, and work after finalizing. */
import { expect } from 'vitest';
import type { LocalCluster } from '../support/local-cluster.ts';
import { connectTo, type Mixed } from './plans.ts';

/** The replicas of `old` would stop at a log entry of level 6. */
export async function expectLevel6Off(cluster: LocalCluster, { upgraded }: Mixed): Promise<void> {
  expect(await connectTo(cluster, upgraded).admin.upgradeStatus()).toMatchObject({ level: 5 });
}

/** Call this after finalizing. */
export async function useLevel6Features(cluster: LocalCluster): Promise<void> {
  expect(await connectTo(cluster, cluster.nodes[0]!).admin.upgradeStatus()).toMatchObject({ level: 6 });
}
