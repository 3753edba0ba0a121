/** Encodes the manifest, which completes a backup and lists its files. See "Format" in docs/design/backup.md. */
import * as z from 'zod';
import { NEWEST_LEVEL } from '../../../../shardctrl/model/feature-level.ts';
import { countSlots, isNormalized, normalizeSlots, SLOT_COUNT } from '../../../../shardctrl/model/slot-ranges.ts';
import { ancestors, clusterId, MAX_REVISION } from '../../../api/admin/restore.ts';
import { accessSnapshot } from '../../../api/admin/roles-and-tokens.ts';
import { boundedArray, type Infer, shardId } from '../../../api/admin/schemas.ts';
import { settingsSnapshot } from '../../../api/admin/settings.ts';
import { exceededJsonLimit } from '../../../api/limits/json-shape.ts';
import { CIPHER, Cipher, sha256 } from './cipher.ts';
import { BackupError, MAX_FILE_BYTES, StorageError } from './target.ts';

export const MANIFEST_FILE = 'manifest.json';
const FORMAT = 'quorate-backup';
const VERSION = 1;

/** Above what a valid manifest of `MAX_FILE_BYTES` has. */
const MAX_VALUES = 2_000_000;
/** A backup may define the role `backup`, which was not built in up to release 0.3.0. */
const RESERVED_ROLES = ['admin', 'monitor'];
const BUILT_IN_ROLES = [...RESERVED_ROLES, 'backup'];

const count = z.int().min(0);
const backupId = z.string().regex(/^[0-9a-f]{16}$/);

const envelopeSchema = z.object({ id: backupId, encryption: z.literal(CIPHER).nullable(), contents: z.unknown() });

const shardSchema = z.object({
  shard: shardId,
  slots: boundedArray(z.tuple([count, count]), SLOT_COUNT).refine((slots): boolean => isNormalized(slots)),
  revision: count.max(MAX_REVISION),
  clock_ms: count,
  keys: count,
  bytes: count,
  digest: z.string(),
});

export const fileSchema = z.object({
  name: z.string().regex(/^\w[\w.-]{0,254}$/),
  shard: shardId,
  bytes: count.max(MAX_FILE_BYTES),
  sha256: z.string(),
});

/** Commands print these fields, so none of them may hold control characters. */
export const manifestSchema = z.object({
  id: backupId,
  cluster_id: clusterId,
  /** The clusters from which that cluster was restored, nearest first. Absent below feature level 4. */
  ancestors: ancestors.exactOptional(),
  level: count,
  created: z.iso
    .datetime({ offset: true })
    .max(40)
    .refine((text) => Date.parse(text) >= 0, 'must be a date after 1970'),
  /** The same instant in cluster time, in which the records expire. Version 0.2.0 did not write it. */
  cluster_time_ms: count.exactOptional(),
  access: accessSnapshot.nullable().default(null),
  /** Absent if they could not be read. Releases up to 0.6.0 did not write them. */
  settings: settingsSnapshot.exactOptional(),
  shards: boundedArray(shardSchema, SLOT_COUNT),
  files: boundedArray(fileSchema),
});

export type Manifest = Infer<typeof manifestSchema>;
export type DataFile = Infer<typeof fileSchema>;

const withChecksum = (fields: object): Buffer =>
  Buffer.from(`${JSON.stringify({ ...fields, sha256: sha256(JSON.stringify(fields)) }, null, 2)}\n`);

const invalid = (problem: string, name = MANIFEST_FILE) =>
  new BackupError(`${name} is invalid: ${problem.slice(0, 300)}`);

/** Validates the contents of the named file. Throws `BackupError`. */
export function parse<T>(schema: z.ZodType<T>, value: unknown, name = MANIFEST_FILE): T {
  const { data, error } = schema.safeParse(value);
  if (data !== undefined) return data;
  const { path, message } = error!.issues[0]!;
  throw invalid(`${path.join('.')}: ${message}`, name);
}

function validate(value: unknown): Manifest {
  const manifest = parse(manifestSchema, value);
  const problem = inconsistencyOf(manifest);
  if (problem !== null) throw invalid(problem);
  return manifest;
}

function inconsistencyOf({ shards, files, access }: Manifest): string | null {
  const ranges = shards.flatMap(({ slots }) => slots);
  if (countSlots(ranges) !== SLOT_COUNT || countSlots(normalizeSlots(ranges)) !== SLOT_COUNT) {
    return 'shards: every slot must appear exactly once';
  }
  const shardIds = new Set(shards.map(({ shard }) => shard));
  if (shardIds.size < shards.length) return 'shards: a shard is listed twice';
  if (new Set(files.map(({ name }) => name)).size < files.length) return 'files: a file is listed twice';
  if (files.some(({ shard }) => !shardIds.has(shard))) return 'files: a file belongs to no shard of the backup';
  return accessFault(access);
}

/** Describes why roles and tokens must not be restored, or returns null. */
export function accessFault(access: Manifest['access']): string | null {
  const roles = new Set(access?.roles.map(({ name }) => name));
  if (RESERVED_ROLES.some((name) => roles.has(name))) return 'access.roles: a built-in role is redefined';
  // Such a token would get whatever the destination's role of that name grants.
  const isForeign = (role: string): boolean => !roles.has(role) && !BUILT_IN_ROLES.includes(role);
  const foreign = access?.tokens.flatMap((token) => token.roles).find(isForeign);
  return foreign === undefined ? null : `access.tokens: the role ${foreign} is not in the backup`;
}

/** Throws `BackupError` for a manifest that could not be read back. */
export const encodeManifest = (manifest: Manifest, cipher: Cipher | null): Buffer =>
  encodeContents(validate(manifest), cipher, MANIFEST_FILE);

/** Puts a manifest or a restore point into its envelope, to be stored under `name`. */
export function encodeContents({ id, ...plain }: { readonly id: string }, cipher: Cipher | null, name: string): Buffer {
  const contents = cipher?.seal(name, Buffer.from(JSON.stringify(plain))).toString('base64') ?? plain;
  const bytes = withChecksum({ format: FORMAT, version: VERSION, id, encryption: cipher && CIPHER, contents });
  if (bytes.length > MAX_FILE_BYTES) throw invalid(`it is larger than ${MAX_FILE_BYTES} bytes`, name);
  return bytes;
}

/** The given key, or the lack of one, does not fit the backup. */
export class KeyError extends BackupError {}

/** True for an error that says that files are missing or wrong. */
export const isDamage = (error: unknown): error is BackupError =>
  error instanceof BackupError && !(error instanceof KeyError || error instanceof StorageError);

/** Checks and returns the part that needs no key. Throws `BackupError`. */
export function decodeEnvelope(bytes: Buffer, name = MANIFEST_FILE) {
  const { sha256: _, ...fields } = parseObject(bytes, name);
  if (!withChecksum(fields).equals(bytes)) throw new BackupError(`${name} is corrupt: checksum mismatch`);
  const { format, version } = fields;
  if (format !== FORMAT || typeof version !== 'number') throw invalid('it does not describe a Quorate backup', name);
  if (version !== VERSION) throw tooNew(`format version ${version}`);
  return parse(envelopeSchema, fields, name);
}

/** Throws `BackupError`. */
export const decodeManifest = (bytes: Buffer, secret: Buffer | null): Manifest =>
  validate(decodeContents(decodeEnvelope(bytes), secret, MANIFEST_FILE));

/** Returns the contents of an envelope, which the caller must validate. Throws `BackupError`. */
export function decodeContents(
  { id, encryption, contents }: z.infer<typeof envelopeSchema>,
  secret: Buffer | null,
  name: string,
): object {
  const subject = name === MANIFEST_FILE ? 'the backup' : name;
  if (encryption !== null && secret === null)
    throw new KeyError(`${subject} is encrypted; pass its key with --key-file`);
  // Otherwise, anyone who can write to the storage could replace an encrypted backup with a forged plain one.
  if (encryption === null && secret !== null) throw new KeyError(`${subject} is not encrypted, but a key was given`);
  const plain = secret === null ? objectOf(contents) : decrypt(contents, id, secret, name);
  if (plain === null) throw new KeyError(`cannot decrypt ${subject}: wrong key, or the manifest was tampered with`);
  const { level } = plain;
  if (typeof level === 'number' && level > NEWEST_LEVEL) throw tooNew(`feature level ${level}`);
  return { ...plain, id };
}

const tooNew = (what: string) => new BackupError(`the backup has ${what}; use a newer version of quorate`);

function decrypt(base64: unknown, id: string, secret: Buffer, name: string): Record<string, unknown> | null {
  if (typeof base64 !== 'string') throw invalid('contents: must be a string', name);
  const plain = new Cipher(secret, id).open(name, Buffer.from(base64, 'base64'));
  return plain && parseObject(plain, name);
}

/** Spreading a long string instead would create a property for each character. */
const objectOf = (value: unknown): Record<string, unknown> => (typeof value === 'object' ? { ...value } : {});

function parseObject(bytes: Buffer, name: string): Record<string, unknown> {
  const excess = exceededJsonLimit(bytes, MAX_VALUES);
  if (excess !== null) throw new BackupError(`${name} is corrupt: it ${excess}`);
  try {
    return objectOf(JSON.parse(bytes.toString()));
  } catch {
    throw new BackupError(`${name} is corrupt or truncated: it is not valid JSON`);
  }
}
