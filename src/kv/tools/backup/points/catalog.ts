/**
 * Finds the restore points of a target and links them into chains. It reads only the names of their files and the
 * manifests of the bases, so a point that counts as restorable may still be corrupt.
 */
import { inspect } from '../archive/list-backups.ts';
import { isDamage, MANIFEST_FILE } from '../archive/manifest.ts';
import { type Folder, readAhead, type Storage } from '../archive/target.ts';
import { sumOf } from '../create-backup.ts';
import { baseFolder, HOUR_MS, MARKER_SUFFIX, parseName, pointFolder, readPoint } from './point-file.ts';

const BASE_NAME = /^\d{1,15}-[0-9a-f]{16}$/;
const DATA_FILE = /^([0-9a-f]{16})-(?:changes|leases)-\d{6,}\.gz(?:\.enc)?$/;

/** The folder of a full backup that was taken at the cut of a point. */
export interface Base {
  readonly path: string;
  /** Null if the backup is complete. */
  readonly problem: string | null;
  readonly hasManifest: boolean;
  readonly storedBytes: number;
  readonly modifiedMs: number;
}

/** Consecutive restorable points. Times are Unix times. */
export interface Span {
  fromMs: number;
  toMs: number;
  points: number;
}

/** The points that depend on the same first point, and are therefore deleted together. Two writers make it branch. */
export interface Chain {
  /** Null if the points cannot be restored. The first one then lacks a base, its predecessor or a file. */
  readonly base: Base | null;
  /** Oldest first. */
  readonly entries: Entry[];
  storedBytes: number;
}

export interface Entry {
  readonly name: string;
  readonly order: number;
  readonly createdMs: number;
  readonly chain: Chain;
  /** Null if the point cannot be restored: its chain has no base, or is marked as corrupt here or earlier. */
  readonly span: Span | null;
  /** Null for the first point of a chain. */
  readonly previous: Entry | null;
}

export interface Catalog {
  /** Oldest first, as are the chains. */
  readonly entries: readonly Entry[];
  readonly chains: readonly Chain[];
  /** By path. Includes unfinished ones. */
  readonly bases: ReadonlyMap<string, Base>;
}

/** Returns the folders of points, oldest first. */
export async function listPointFolders(storage: Storage): Promise<string[]> {
  const hours = (await storage.list('points/')).folders.filter((name) => /^\d{1,9}$/.test(name));
  return hours.sort((a, b) => Number(a) - Number(b)).map((hour) => `points/${hour}/`);
}

/** Returns the order in the path of a base, or the hour in the path of a folder of points. */
export const numberInPath = (path: string): number => Number(/\d+/.exec(path));

/**
 * Needs no key, but cannot tell without one whether an encrypted base has all of its files.
 * @param fromOrder skips the bases and the folders of points before this order
 */
export async function readCatalog(storage: Storage, secret: Buffer | null, fromOrder = 0): Promise<Catalog> {
  const catalog = { entries: [] as Entry[], chains: [] as Chain[], bases: new Map<string, Base>() };
  const baseNames = (await storage.list('bases/')).folders.filter(
    (name) => BASE_NAME.test(name) && numberInPath(name) >= fromOrder,
  );
  for await (const base of readAhead(baseNames, (name) => readBase(storage, `bases/${name}/`, secret)))
    catalog.bases.set(base.path, base);
  const byId = new Map<string, Entry>();
  const add = (point: ReturnType<typeof pointsIn>[number]): void => {
    const { name, order, createdMs } = point;
    const found = catalog.bases.get(baseFolder(point));
    const base = found?.problem === null ? found : null;
    const before = byId.get(point.previousId);
    const previous = (base === null && point.hasFiles && before) || null;
    const chain: Chain = previous?.chain ?? { base, entries: [], storedBytes: 0 };
    const isRestorable = chain.base !== null && !point.isMarked && previous?.span !== null;
    const continued = point.isLate ? null : before?.span;
    const span = isRestorable ? (continued ?? { fromMs: createdMs, toMs: createdMs, points: 0 }) : null;
    const entry = { name, order, createdMs, chain, span, previous };
    if (previous === null) catalog.chains.push(chain);
    else chain.storedBytes += point.storedBytes;
    if (span !== null) extend(span, { fromMs: createdMs, toMs: createdMs, points: 1 });
    chain.entries.push(entry);
    catalog.entries.push(entry);
    byId.set(point.id, entry);
  };
  const folders = (await listPointFolders(storage)).filter((path) => numberInPath(path) + 1 > fromOrder / HOUR_MS);
  for await (const points of readAhead(folders, (path) => listPoints(storage, path, path === folders.at(-1))))
    points.forEach(add);
  return catalog;
}

async function readBase(storage: Storage, path: string, secret: Buffer | null): Promise<Base> {
  const { files } = await storage.list(path);
  const findings = await inspect(storage, path, files, secret).catch((error: unknown) => {
    if (isDamage(error)) return { problem: error.message, manifest: null };
    throw error;
  });
  const isForeign = findings?.manifest && !path.endsWith(`${findings.manifest.id}/`);
  const problem = findings === null ? `${MANIFEST_FILE} is missing` : findings.problem;
  return {
    path,
    problem: isForeign ? `${MANIFEST_FILE} belongs to another backup` : problem,
    hasManifest: files.some(({ name }) => name === MANIFEST_FILE),
    storedBytes: sumOf(files, ({ bytes }) => bytes),
    modifiedMs: files.reduce((newest, { modifiedMs }) => Math.max(newest, modifiedMs), 0),
  };
}

/** Ends the error about a lost point with the advice to restore its base, if the point has a complete one. */
export const baseHint = (base: Base | null): string =>
  base?.problem === null ? `; its full backup can be restored alone, from the folder ${base.path}` : '';

/** Names what the first point of a chain without a base lacks. */
export async function missingFile(storage: Storage, secret: Buffer | null, { entries }: Chain): Promise<string> {
  const point = await readPoint(storage, entries[0]!.name, secret);
  const base = await readBase(storage, baseFolder(point), secret);
  const { files } = await storage.list(pointFolder(point.order));
  const lacking = point.files.find((file) => !files.some(({ name }) => name === file.name));
  if (lacking !== undefined) return `${pointFolder(point.order)}${lacking.name} is missing`;
  if (!base.hasManifest && base.storedBytes === 0 && point.previous) {
    const orphan = await readBase(storage, baseFolder(parseName(point.previous.name)!), secret);
    return `${point.previous.name} is missing (the predecessor of ${point.name})${baseHint(orphan)}`;
  }
  return base.path + (base.problem ?? `${MANIFEST_FILE} is missing`);
}

async function listPoints(storage: Storage, path: string, isGrowing: boolean) {
  const points = pointsIn(path, await storage.list(path));
  if (!isGrowing || points.length === 0) return points;
  // A listing is not atomic, and can show a new point without the files written before it. The next listing has those.
  return pointsIn(path, await storage.list(path)).filter(({ order }) => order <= points.at(-1)!.order);
}

function pointsIn(path: string, { files }: Folder) {
  const data = new Map<string | undefined, { files: number; bytes: number }>();
  for (const { name, bytes } of files) {
    const id = DATA_FILE.exec(name)?.[1];
    const sum = data.get(id) ?? { files: 0, bytes: 0 };
    data.set(id, { files: sum.files + 1, bytes: sum.bytes + bytes });
  }
  const markers = new Set(files.flatMap(({ name }) => (name.endsWith(MARKER_SUFFIX) ? name : [])));
  const points = files.flatMap(({ name }) => {
    const point = parseName(name);
    if (point === null || pointFolder(point.order) !== path) return [];
    const { files = 0, bytes = 0 } = data.get(point.id) ?? {};
    const isMarked = markers.has(name + MARKER_SUFFIX);
    return Object.assign(point, { isMarked, hasFiles: files >= point.files, storedBytes: bytes });
  });
  return points.sort((a, b) => a.order - b.order);
}

function extend(span: Span, { fromMs, toMs, points }: Span): void {
  span.fromMs = Math.min(span.fromMs, fromMs);
  span.toMs = Math.max(span.toMs, toMs);
  span.points += points;
}

/** Returns the restorable spans of time, oldest first and without overlaps. */
export function spansOf({ entries }: Catalog): Span[] {
  const spans: Span[] = [];
  for (const span of [...new Set(entries.flatMap(({ span }) => span ?? []))].sort((a, b) => a.fromMs - b.fromMs)) {
    if (span.fromMs <= (spans.at(-1)?.toMs ?? -1)) extend(spans.at(-1)!, span);
    else spans.push({ ...span });
  }
  return spans;
}

export const timeText = (unixMs: number): string => new Date(unixMs).toISOString();
