/**
 * Stores fences and markers as empty files in the data directory, named `<kind>-<incarnation>` and `marker-<name>`.
 * Unlike `node.json`, an empty file can still be created on a disk that has no free blocks.
 */
import { readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { syncDirectoryBlocking } from '../../file-system.ts';
import type { FenceKind } from '../cluster/peers/fences.ts';

/** Several times as many as a shard map lists, so that an outdated map cannot displace newer fences. */
const FENCES_KEPT = 256;

/** Returns the matches of `pattern` among the directory's file names, oldest file first. */
function matchFiles(dataDir: string, pattern: RegExp): RegExpExecArray[] {
  const files = readdirSync(dataDir).flatMap((name) => {
    const match = pattern.exec(name);
    return match === null ? [] : { match, savedMs: statSync(join(dataDir, name)).mtimeMs };
  });
  return files.sort((a, b) => a.savedMs - b.savedMs).map(({ match }) => match);
}

function saveFile(dataDir: string, name: string, isPresent: boolean): void {
  if (isPresent) writeFileSync(join(dataDir, name), '', { flush: true });
  else rmSync(join(dataDir, name), { force: true });
  syncDirectoryBlocking(dataDir);
}

/** Returns the fences by incarnation, oldest first. Deletes the oldest beyond the limit, except that of `own`. */
export function loadFences(dataDir: string, own: string): Map<string, FenceKind> {
  const files = matchFiles(dataDir, /^(drained|removed|replaced)-([\w-]+)$/);
  const fences = new Map<string, FenceKind>();
  for (const [i, [name, kind, incarnation]] of files.entries()) {
    if (incarnation === own || i >= files.length - FENCES_KEPT) fences.set(incarnation!, kind as FenceKind);
    else rmSync(join(dataDir, name));
  }
  return fences;
}

/** Durable on return. */
export const saveFence = (dataDir: string, incarnation: string, kind: FenceKind): void =>
  saveFile(dataDir, `${kind}-${incarnation}`, true);

export const drainedFenceName = (incarnation: string): string => `drained-${incarnation}`;

/** Oldest first. */
export const loadMarkers = (dataDir: string): string[] =>
  matchFiles(dataDir, /^marker-([\w-]+)$/).map(([, name]) => name!);

/** Durable on return. */
export const saveMarker = (dataDir: string, name: string, isPresent: boolean): void =>
  saveFile(dataDir, `marker-${name}`, isPresent);
