/** Runs plans through a chosen node, and so through a chosen version. */
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import { type LocalCluster, type LocalNode, until } from '../support/local-cluster.ts';
import { WAIT_MS } from './traffic.ts';

/** A node of this build, and one of the previous release. */
export type Mixed = Readonly<Record<'upgraded' | 'old', LocalNode>>;

export interface Moved {
  readonly plan: string;
  readonly slotsBefore: readonly string[];
}

export const connectTo = (cluster: LocalCluster, { http }: LocalNode): QuorateClient =>
  cluster.connect({ endpoints: [http], direct: false, timeoutMs: WAIT_MS });

export const slotsOfShards = async ({ admin }: QuorateClient) => (await admin.map()).shards.map(({ slots }) => slots);

export const whenDone = ({ admin }: QuorateClient, plan: string) =>
  until(`plan ${plan}`, WAIT_MS, async () => (await admin.planStatus(plan))?.state === 'done');

/** Moves slots of s1 to s2, and waits until the plan is done. */
export async function moveSlots(client: QuorateClient, slots: string): Promise<Moved> {
  const slotsBefore = await slotsOfShards(client);
  const plan = (await client.admin.move({ slots, to: 's2' })).id!;
  await whenDone(client, plan);
  return { plan, slotsBefore };
}
