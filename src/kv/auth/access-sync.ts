/** Reads roles and tokens from the controller, and tells nodes when they or the audited prefixes have changed. */
import * as z from 'zod';
import type { AccessTable } from '../../shardctrl/index.ts';
import type { Components } from '../cluster/components.ts';
import { gather } from '../cluster/rpc/gather.ts';
import { defineMethod, Method } from '../cluster/rpc/typed-rpc.ts';

const ANNOUNCE_TIMEOUT_MS = 500;

/** Responds once the node has tried to refresh its tokens, or else the cache that is named (from feature level 5 on). */
export const accessChangedMethod = defineMethod(
  Method.AccessChanged,
  z.object({ cache: z.literal('map').optional() }),
  z.boolean(),
);

type Cluster = Components<'maps' | 'controller' | 'liveness' | 'rpc'>;

/** Returns null if the controller is unavailable. */
export async function readAccess(
  { maps, controller }: Cluster,
  known: AccessTable | null,
  timeoutMs: number,
): Promise<AccessTable | null> {
  if (maps.map === null) return null;
  return controller.access(known, timeoutMs);
}

/** Makes healthy nodes refresh their caches, before a change is acknowledged. Other nodes find it by polling. */
export async function announceChange(
  { maps, liveness, rpc }: Cluster,
  timeoutMs: number,
  cache?: 'map',
): Promise<void> {
  const nodes = maps.map?.nodes.map(({ id }) => id) ?? [];
  const waitMs = Math.min(timeoutMs, ANNOUNCE_TIMEOUT_MS);
  await gather(
    rpc,
    nodes,
    accessChangedMethod,
    { ...(cache && { cache }) },
    waitMs,
    (peer) => !liveness.isHealthy(peer),
  );
}
