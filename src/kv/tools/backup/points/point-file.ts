/**
 * Encodes the file that completes a restore point. Its name repeats enough of its contents that a listing alone shows
 * which points can be restored. See "Restore points" in docs/design/backup.md.
 *
 *   path := "points/" hour "/" created "-" order "-" id "-" (previous_id | "none") "-" data_files ["-late"] ".json"
 */
import * as z from 'zod';
import { backupReceipt } from '../../../api/admin/backup.ts';
import { MAX_REVISION } from '../../../api/admin/restore.ts';
import { accessSnapshot } from '../../../api/admin/roles-and-tokens.ts';
import { boundedArray, type Infer, shardId } from '../../../api/admin/schemas.ts';
import { Cipher, sha256 } from '../archive/cipher.ts';
import {
  accessFault,
  decodeContents,
  decodeEnvelope,
  encodeContents,
  fileSchema,
  manifestSchema,
  parse,
} from '../archive/manifest.ts';
import { BackupError, type Target } from '../archive/target.ts';

export const HOUR_MS = 3_600_000;
const NAME =
  /^(\d{4})(\d\d)(\d\dT\d\d)(\d\d)(\d\d\.\d{3}Z)-(\d{1,15})-([0-9a-f]{16})-([0-9a-f]{16}|none)-(\d+)(-late)?\.json$/;

const count = z.int().min(0);
export const pointSchema = manifestSchema.pick({ id: true, cluster_id: true, level: true, created: true }).extend({
  cluster_time_ms: count,
  /** Milliseconds on a scale that only grows, even if clocks are set or the cluster is replaced. */
  order: count,
  interval_ms: count,
  /** The writer's `--keep`. Release 0.4.0 wrote neither this field nor the next two. */
  keep_ms: count.exactOptional(),
  /** The number of takeovers of the target before this point. */
  generation: count.default(0),
  /** The last receipt that the cluster has stored for this target. Absent below feature level 3. */
  receipt: backupReceipt.exactOptional(),
  /** Null after a gap. The point then has no files, and needs a base of its own. */
  previous: z.object({ name: z.string().refine((name) => parseName(name) !== null), sha256: z.string() }).nullable(),
  /** True if a base was complete when the point was written. Tells a lost base from one that was never finished. */
  had_base: z.boolean(),
  /** True if the point was overdue. The time before it then counts as a gap, although the chain continues. */
  is_late: z.boolean(),
  positions: z.record(shardId, count),
  /** The totals of the whole cut. */
  keys: count,
  bytes: count,
  revision: count.max(MAX_REVISION),
  /** Absent if the roles and tokens are those of the previous point. */
  access: accessSnapshot.nullable().exactOptional(),
  /** Absent if they could not be read. Those of the previous point then apply. */
  settings: manifestSchema.shape.settings,
  files: boundedArray(fileSchema.extend({ shard: z.string().regex(/^(changes|leases)$/) })),
});
export type Point = Infer<typeof pointSchema>;

/** The contents of a point, and the name and checksum by which its successor refers to it. */
export interface StoredPoint extends Point {
  readonly name: string;
  readonly sha256: string;
}

/** Holds a point's file and its data files. */
export const pointFolder = (order: number): string => `points/${Math.floor(order / HOUR_MS)}/`;

export const baseFolder = ({ order, id }: Pick<Point, 'order' | 'id'>): string => `bases/${order}-${id}/`;

export const MARKER_SUFFIX = '.corrupt';

/** The path of a file that says that the named point, and the rest of its chain, cannot be restored. */
export const corruptionMarker = (name: string): string => pointFolder(parseName(name)!.order) + name + MARKER_SUFFIX;

function nameOf({ created, order, id, previous, files, is_late }: Point): string {
  const time = new Date(created).toISOString().replace(/[-:]/g, '');
  const previousId = previous ? parseName(previous.name)!.id : 'none';
  return `${time}-${order}-${id}-${previousId}-${files.length}${is_late ? '-late' : ''}.json`;
}

/** Returns null if the name is not that of a point. */
export function parseName(name: string) {
  const [, year, month, hour, minute, second, order, id, previousId, files, late] = NAME.exec(name) ?? [];
  const createdMs = id === undefined ? Number.NaN : Date.parse(`${year}-${month}-${hour}:${minute}:${second}`);
  if (Number.isNaN(createdMs)) return null;
  return {
    name,
    createdMs,
    order: Number(order),
    id: id!,
    previousId: previousId!,
    files: Number(files),
    isLate: !!late,
  };
}

/** Throws `BackupError` for a point that could not be read back. */
export function encodePoint(point: Point, secret: Buffer | null): { stored: StoredPoint; bytes: Buffer } {
  const name = nameOf(point);
  const bytes = encodeContents(parse(pointSchema, point, name), secret && new Cipher(secret, point.id), name);
  return { stored: { ...point, name, sha256: sha256(bytes) }, bytes };
}

/** Rejects with a `KeyError`, or with a `BackupError` that names the file. */
export async function readPoint(storage: Target, name: string, secret: Buffer | null): Promise<StoredPoint> {
  const { order, id } = parseName(name)!;
  const bytes = await storage.get(pointFolder(order) + name);
  if (bytes === null) throw new BackupError(`${name} is missing`);
  const envelope = decodeEnvelope(bytes, name);
  const point = envelope.id === id ? parse(pointSchema, decodeContents(envelope, secret, name), name) : null;
  if (point === null || nameOf(point) !== name) throw new BackupError(`${name} has the contents of another file`);
  const fault = accessFault(point.access ?? null);
  if (fault !== null) throw new BackupError(`${name} is invalid: ${fault}`);
  return { ...point, name, sha256: sha256(bytes) };
}
