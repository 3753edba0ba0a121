/** Decides which of a node's figures need attention, so that the console and the CLI highlight the same ones. */

import type { NodeStats } from '../admin/monitoring.ts';
import { listText } from '../text/list.ts';

/** Exceeds the error of a clock sample. */
export const CLOCK_WARNING_MS = 1_000;

export type Concern = 'warning' | 'error' | undefined;

const above = (value: number | undefined, warning: number, error: number): Concern =>
  value === undefined || value <= warning ? undefined : value <= error ? 'warning' : 'error';

const byVersion = (a: string, b: string): number => a.localeCompare(b, 'en', { numeric: true });

/** Returns the versions that the nodes run, oldest first. */
const versionsOf = (nodes: readonly NodeStats[]): string[] =>
  [...new Set(nodes.flatMap(({ version }) => version ?? []))].sort(byVersion);

/** @param nodes all nodes that responded */
export function concernsOf(node: NodeStats, nodes: readonly NodeStats[]) {
  const { version, cpu, memory, disk_sync, clock_offset_ms } = node;
  const memoryShare = memory && memory.used_bytes / memory.limit_bytes;
  return {
    version: version === undefined || version === versionsOf(nodes).at(-1) ? undefined : 'warning',
    // The event loop is the limit of a node, however many cores the host has.
    cpu: above(cpu?.event_loop, 0.75, 0.9),
    // The setting is a budget that a node may fill. At the other limits, the process is killed.
    memory: memory?.limit_source === 'setting' ? above(memoryShare, 1, 1.25) : above(memoryShare, 0.8, 0.9),
    disk: above(disk_sync?.p99_ms, 50, 250),
    clock: above(Math.abs(clock_offset_ms), CLOCK_WARNING_MS / 4, CLOCK_WARNING_MS),
  } satisfies Record<string, Concern>;
}

/** Names the nodes of each version, or returns null if all run the same. */
export function mixedVersions(nodes: readonly NodeStats[]): string | null {
  const idsOf = (version: string) => nodes.flatMap((node) => (node.version === version ? node.id : []));
  const groups = versionsOf(nodes).map((version) => `${version} on ${listText(idsOf(version))}`);
  return groups.length > 1 ? `the nodes run different versions: ${groups.join('; ')}` : null;
}
