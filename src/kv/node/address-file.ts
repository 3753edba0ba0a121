/**
 * Keeps this node's peer address from the shard map in the file `peer-address`. A copy of the data directory finds the
 * original there before it opens any replica. The file is only a hint, since peers reject a copy too.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { ShardMapCache } from '../cluster/map/shard-map-cache.ts';
import type { Identity } from './identity.ts';

const FILE = 'peer-address';

/** Returns undefined if the file is missing or unreadable. */
export function loadAddress(dataDir: string): string | undefined {
  try {
    return readFileSync(join(dataDir, FILE), 'utf8');
  } catch {
    return undefined;
  }
}

/** Writes the file now and whenever the address changes. */
export function keepAddressSaved(dataDir: string, self: Identity, maps: ShardMapCache): void {
  let saved = loadAddress(dataDir);
  const save = (): void => {
    const address = maps.map?.nodes.find(({ incarnation }) => incarnation === self.incarnation)?.peer;
    if (address === undefined || address === saved) return;
    try {
      writeFileSync(join(dataDir, FILE), address);
      saved = address;
    } catch {
      // The disk may be full. The next map triggers another attempt.
    }
  };
  maps.onChange(save);
  save();
}
