/** Tells whether a backup belongs to a cluster's own past. See "Ancestry" in docs/design/backup.md. */
import type { QuorateClient } from '../../client/index.ts';
import type { Restorable } from './archive/backup-reader.ts';
import { parseName, readPoint } from './points/point-file.ts';
import type { RestorePoints } from './points/restore-points.ts';

/**
 * True if the cluster is known to descend, through one or more restores, from the cluster of the backup.
 * @param points the restore points from which the backup was chosen, if any
 */
export async function isOfAncestor(
  client: QuorateClient,
  { manifest }: Restorable,
  points: RestorePoints | null,
): Promise<boolean> {
  const { backup: restored, ancestors } = await client.admin.request('GET /v1/ancestry', {});
  if (ancestors.includes(manifest.cluster_id) || restored === manifest.id) return true;
  // Below feature level 4, a restore records only the id of its backup. That may be another point of this target.
  const entry = points?.catalog.entries.find(({ name }) => parseName(name)!.id === restored);
  if (!points || !entry) return false;
  return (await readPoint(points.storage, entry.name, points.secret)).cluster_id === manifest.cluster_id;
}
