/**
 * Stores each fence as an empty file in the data directory, named `<kind>-<incarnation>`.
 * Unlike `node.json`, an empty file can still be created on a disk that has no free blocks.
 */
import { readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { syncDirectoryBlocking } from '../../file-system.js';
import type { FenceKind } from '../cluster/peers/fences.js';

/** Several times as many as a shard map lists, so that an outdated map cannot displace newer fences. */
const FILES_KEPT = 256;

/** Returns the fences by incarnation, oldest first. Deletes the oldest beyond the limit, except that of `own`. */
export function loadFences(dataDir: string, own: string): Map<string, FenceKind> {
  const files = readdirSync(dataDir).flatMap((name) => {
    const [, kind, incarnation] = /^(drained|removed|replaced)-([\w-]+)$/.exec(name) ?? [];
    if (incarnation === undefined) return [];
    const path = join(dataDir, name);
    return { path, kind: kind as FenceKind, incarnation, savedMs: statSync(path).mtimeMs };
  });
  const fences = new Map<string, FenceKind>();
  for (const [i, { path, kind, incarnation }] of files.sort((a, b) => a.savedMs - b.savedMs).entries()) {
    if (incarnation === own || i >= files.length - FILES_KEPT) fences.set(incarnation, kind);
    else rmSync(path);
  }
  return fences;
}

/** Durable on return. */
export function saveFence(dataDir: string, incarnation: string, kind: FenceKind): void {
  writeFileSync(join(dataDir, `${kind}-${incarnation}`), '', { flush: true });
  syncDirectoryBlocking(dataDir);
}
