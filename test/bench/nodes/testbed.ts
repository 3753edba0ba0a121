/** What the scenario needs of a cluster, so that it runs both on real processes and in the simulator. */
import type { QuorateClient } from '../../../src/kv/client/index.ts';

export interface Testbed {
  /** Connected to n1, n2 and n3, which run from the start. */
  readonly admin: QuorateClient;
  nowMs(): number;
  sleep(durationMs: number): Promise<void>;
  /** Uniform in [0, 1). */
  random(): number;
  /** Starts a node. A new one joins the cluster. */
  start(id: string): Promise<void>;
  kill(id: string): Promise<void>;
  /** Sends a GET, or a PUT if there is a body, exactly once. Rejects if there is no response. */
  request(id: string, path: string, body?: string): Promise<{ readonly status: number; readonly body: Buffer }>;
  /** Runs a step of the scenario, and measures what the nodes use meanwhile. */
  measure(step: string, work: () => Promise<void>): Promise<void>;
}

export const ZONES = ['a', 'b', 'c'] as const;

export const nodeIds = (count: number): string[] => Array.from({ length: count }, (_, i) => `n${i + 1}`);

/** n1 is in zone a, n2 in b, n3 in c, n4 in a, and so on. */
export const zoneOf = (id: string): string => ZONES[(Number(id.slice(1)) - 1) % ZONES.length]!;
