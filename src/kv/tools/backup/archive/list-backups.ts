/** Finds the backups at and below a location. Reads only their manifests, so `complete` does not mean intact. */
import { decodeEnvelope, decodeManifest, KeyError, MANIFEST_FILE, type Manifest } from './manifest.ts';
import { BackupError, type Folder, folderOf, type Storage } from './target.ts';

/** Reaches `CLUSTER/TIMESTAMP`, without searching a whole file system after a mistyped path. */
const MAX_DEPTH = 2;
const CONCURRENT_FOLDERS = 8;
const DATA_FILE = /^[0-9a-f]{16}-s\d+-\d{6,}\.gz/;
const POINT_FOLDER = /(^|\/)points\/\d+\/$/;
/** The bases of a continuous backup do not count towards the depth. */
const BASES = /(^|\/)bases\/(\d+-[0-9a-f]{16}\/)?$/;
const TIMESTAMP = /(?:^|[/\\])(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z[/\\]*$/;

export interface FoundBackup {
  readonly location: string;
  /** `incomplete`: a file is missing or truncated. `unreadable`: the folder or the manifest cannot be read. */
  readonly state: 'complete' | 'incomplete' | 'unreadable';
  /** Null for a complete backup. */
  readonly problem: string | null;
  /** From the manifest, or else from the folder's name or its files' times. Null if there is none of these. */
  readonly created: string | null;
  readonly storedBytes: number;
  /** Null if the manifest is missing or unreadable. */
  readonly encrypted: boolean | null;
  /** Also null if the backup is encrypted with another key than the given one. */
  readonly manifest: Manifest | null;
}

type Findings = Pick<FoundBackup, 'state' | 'problem' | 'encrypted' | 'manifest'>;

/**
 * Returns the backups, oldest first. Does not follow symbolic links below the location.
 * @throws BackupError if the location itself cannot be listed
 */
export async function listBackups(storage: Storage, secret: Buffer | null): Promise<FoundBackup[]> {
  const found: FoundBackup[] = [];
  let paths = [''];
  for (let depth = 0; paths.length > 0; depth++) {
    const below: string[][] = [];
    const visit = async (path: string): Promise<void> => {
      const location = path === '' ? storage.location : folderOf(storage, path).location;
      let files: Folder['files'] = [];
      let findings: Findings | null;
      try {
        const folder = await storage.list(path);
        files = folder.files;
        // Only root can read `lost+found`, which every volume with ext4 has.
        const paths = folder.folders.filter((name) => name !== 'lost+found').map((name) => `${path}${name}/`);
        below.push(paths.filter((each) => (depth < MAX_DEPTH ? !POINT_FOLDER.test(each) : BASES.test(each))));
        findings = await inspect(storage, path, files, secret);
      } catch (error) {
        if (!(error instanceof BackupError) || (path === '' && files.length === 0)) throw error;
        findings = { state: 'unreadable', problem: error.message, encrypted: null, manifest: null };
      }
      if (findings === null) return;
      const created = findings.manifest?.created ?? estimatedTime(location, files);
      found.push({ location, ...findings, created, storedBytes: sizeOfData(files) });
    };
    while (paths.length > 0) await Promise.all(paths.splice(0, CONCURRENT_FOLDERS).map(visit));
    paths = below.flat();
  }
  const timeOf = ({ created }: FoundBackup): number => (created === null ? 0 : Date.parse(created));
  return found.sort((a, b) => timeOf(a) - timeOf(b) || (a.location < b.location ? -1 : 1));
}

/** Counts the clusters that wrote the backups, as far as their manifests can be read. */
export const clustersIn = (found: readonly FoundBackup[]): number =>
  new Set(found.flatMap(({ manifest }) => manifest?.cluster_id ?? [])).size;

/** If the location is the base of a continuous backup, returns that backup's target. */
export const targetOfBase = (location: string): string | undefined =>
  /^(.*)[/\\]bases[/\\]\d+-[0-9a-f]{16}$/.exec(location)?.[1];

/** Returns null if the folder is no backup, not even an unfinished one. */
export async function inspect(
  storage: Storage,
  path: string,
  files: Folder['files'],
  secret: Buffer | null,
): Promise<Findings | null> {
  const sizes = new Map(files.map(({ name, bytes }) => [name, bytes]));
  const bytes = sizes.has(MANIFEST_FILE) ? await storage.get(path + MANIFEST_FILE) : null;
  // Other programs also write files named manifest.json.
  const isOurs = bytes?.includes('quorate-backup') || TIMESTAMP.test(path) || files.some(isDataFile);
  if (!isOurs) return null;
  if (bytes === null) {
    return { state: 'incomplete', problem: `${MANIFEST_FILE} is missing`, encrypted: null, manifest: null };
  }
  const encrypted = decodeEnvelope(bytes).encryption !== null;
  const manifest = encrypted ? decrypted(bytes, secret) : decodeManifest(bytes, null);
  const lacking = manifest?.files.find(({ name, bytes }) => (sizes.get(name) ?? -1) < bytes)?.name;
  if (lacking === undefined) return { state: 'complete', problem: null, encrypted, manifest };
  const problem = `${lacking} is ${sizes.has(lacking) ? 'truncated' : 'missing'}`;
  return { state: 'incomplete', problem, encrypted, manifest };
}

/** After a change of keys, a location holds backups that the given key does not open. They are not damaged. */
function decrypted(bytes: Buffer, secret: Buffer | null): Manifest | null {
  try {
    return decodeManifest(bytes, secret);
  } catch (error) {
    if (error instanceof KeyError) return null;
    throw error;
  }
}

const isDataFile = ({ name }: Folder['files'][number]): boolean => DATA_FILE.test(name);
const sizeOfData = (files: Folder['files']): number =>
  files.filter(isDataFile).reduce((sum, { bytes }) => sum + bytes, 0);

/** Prefers the name that `--timestamped` gave, because copying a backup changes the times of its files. */
function estimatedTime(location: string, files: Folder['files']): string | null {
  const [, year, month, day, hour, minute, second] = TIMESTAMP.exec(location) ?? [];
  const namedMs = year === undefined ? Number.NaN : Date.parse(`${year}-${month}-${day}T${hour}:${minute}:${second}Z`);
  const timeMs = namedMs || files.reduce((newest, { modifiedMs }) => Math.max(newest, modifiedMs), 0);
  return timeMs === 0 ? null : new Date(timeMs).toISOString();
}
