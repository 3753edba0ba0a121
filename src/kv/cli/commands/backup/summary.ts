/** The JSON output that describes a backup. */
import type { Manifest } from '../../../tools/backup/archive/manifest.js';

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
