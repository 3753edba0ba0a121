/** Encodes the manifest, which completes a backup and lists its files. See "Format" in docs/design/backup.md. */
import * as z from 'zod';
import { NEWEST_LEVEL } from '../../../../shardctrl/model/feature-level.js';
import { countSlots, isNormalized, normalizeSlots, SLOT_COUNT } from '../../../../shardctrl/model/slot-ranges.js';
import { type Infer, shardId } from '../../../api/admin/schemas.js';
import { CIPHER, Cipher, sha256 } from './cipher.js';
import { BackupError } from './target.js';

export const MANIFEST_FILE = 'manifest.json';
const FORMAT = 'quorate-backup';
const VERSION = 1;

const count = z.int().min(0);

const shardSchema = z.object({
  shard: shardId,
  slots: z.array(z.tuple([count, count])).refine((slots): boolean => isNormalized(slots)),
  revision: count,
  clock_ms: count,
  keys: count,
  bytes: count,
  digest: z.string(),
});

const fileSchema = z.object({
  name: z.string().regex(/^\w[\w.-]*$/),
  shard: shardId,
  bytes: count,
  sha256: z.string(),
});

const manifestSchema = z.object({
  id: z.string().regex(/^[0-9a-f]{16}$/),
  cluster_id: z.string(),
  level: count,
  created: z.string().refine((text) => Date.parse(text) >= 0, 'must be a date'),
  /** The same instant in cluster time, in which the records expire. Version 0.2.0 did not write it. */
  cluster_time_ms: count.exactOptional(),
  /** Roles and token hashes, or null. */
  access: z.unknown(),
  shards: z.array(shardSchema).refine((shards) => {
    const ranges = shards.flatMap(({ slots }) => slots);
    return countSlots(ranges) === SLOT_COUNT && countSlots(normalizeSlots(ranges)) === SLOT_COUNT;
  }, 'every slot must appear exactly once'),
  files: z.array(fileSchema),
});

export type Manifest = Omit<Infer<typeof manifestSchema>, 'access'> & { readonly access: unknown };
export type DataFile = Infer<typeof fileSchema>;

const withChecksum = (fields: object): Buffer =>
  Buffer.from(`${JSON.stringify({ ...fields, sha256: sha256(JSON.stringify(fields)) }, null, 2)}\n`);

function validate(value: unknown): Manifest {
  const { data, error } = manifestSchema.safeParse(value);
  if (data !== undefined) return data;
  const { path, message } = error.issues[0]!;
  throw new BackupError(`${MANIFEST_FILE} is invalid: ${path.join('.')}: ${message}`);
}

/** Throws `BackupError` for a manifest that could not be read back. */
export function encodeManifest(manifest: Manifest, cipher: Cipher | null): Buffer {
  const { id, ...plain } = validate(manifest);
  const contents = cipher?.seal(MANIFEST_FILE, Buffer.from(JSON.stringify(plain))).toString('base64') ?? plain;
  return withChecksum({ format: FORMAT, version: VERSION, id, encryption: cipher && CIPHER, contents });
}

/** Throws `BackupError`. */
export function decodeManifest(bytes: Buffer, secret: Buffer | null): Manifest {
  const { sha256: _, ...fields } = parseObject(bytes);
  if (!withChecksum(fields).equals(bytes)) throw new BackupError(`${MANIFEST_FILE} is corrupt: checksum mismatch`);
  const { format, version, id, encryption, contents } = fields;
  if (format !== FORMAT || version !== VERSION) throw tooNew(`format version ${version}`);
  // Otherwise, anyone who can write to the storage could replace an encrypted backup with a forged plain one.
  if (encryption === null && secret !== null) throw new BackupError('the backup is not encrypted, but a key was given');
  const plain = encryption === null ? Object(contents) : decrypt(String(contents), String(id), secret);
  if (plain.level > NEWEST_LEVEL) throw tooNew(`feature level ${plain.level}`);
  return validate({ ...plain, id });
}

const tooNew = (what: string) => new BackupError(`the backup has ${what}; use a newer version of quorate`);

function decrypt(base64: string, id: string, secret: Buffer | null): object {
  if (secret === null) throw new BackupError('the backup is encrypted; pass its key with --key-file');
  const plain = new Cipher(secret, id).open(MANIFEST_FILE, Buffer.from(base64, 'base64'));
  if (plain === null) throw new BackupError('cannot decrypt the backup: wrong key, or the manifest was tampered with');
  return parseObject(plain);
}

function parseObject(bytes: Buffer): Record<string, unknown> {
  try {
    return Object(JSON.parse(bytes.toString()));
  } catch {
    throw new BackupError(`${MANIFEST_FILE} is corrupt or truncated: it is not valid JSON`);
  }
}
