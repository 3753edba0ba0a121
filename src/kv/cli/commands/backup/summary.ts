/** The output that describes a backup or its restore points. */

import type { Manifest } from '../../../tools/backup/archive/manifest.ts';
import type { Span } from '../../../tools/backup/points/catalog.ts';
import type { Colors } from '../../common/output.ts';
import { plural } from '../../render/format.ts';

export const summaryOf = ({ id, cluster_id, created, shards, files }: Manifest, encrypted: boolean) => ({
  id,
  cluster_id,
  created,
  keys: shards.reduce((sum, { keys }) => sum + keys, 0),
  bytes: shards.reduce((sum, { bytes }) => sum + bytes, 0),
  files: files.length,
  stored_bytes: files.reduce((sum, { bytes }) => sum + bytes, 0),
  encrypted,
});

export function timelineOf(found: readonly Span[]) {
  const text = (unixMs: number): string => new Date(unixMs).toISOString();
  const spans = found.map(({ fromMs, toMs, points }) => ({ from: text(fromMs), to: text(toMs), points }));
  return { spans, gaps: spans.slice(1).map(({ from }, i) => ({ from: spans[i]!.to, to: from })) };
}

export const timelineLines = (colors: Colors, { spans, gaps }: ReturnType<typeof timelineOf>): string[] =>
  spans.flatMap(({ from, to, points }, i) => [
    `restorable  ${from} to ${to}  (${plural(points, 'restore point')})`,
    ...(gaps[i] ? [colors.yellow(`gap         ${to} to ${gaps[i].to}`)] : []),
  ]);
