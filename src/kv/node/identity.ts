/**
 * Reads and writes `node.json`, which holds a node's identity and its last known peers:
 *
 *   { "format": 3, "min_level": 1, "id": "n4", "incarnation": "<32 hex digits>", "cluster_id": null or text,
 *     "peers": { "n1": "host:port", … }, "incarnations": { "n1": "<32 hex digits>", … } }
 *
 * A restarted node has no shard map at first. `peers` lets it find the cluster even if its join addresses are gone, and
 * `incarnations` lets it reject a peer that has lost its disk meanwhile. Both are omitted when empty. Without
 * a `cluster_id`, they show that this initial member may have voted; see initial-members.ts.
 *
 * `clock_offset_ms` is cluster time minus the wall clock, from which a restarted node estimates the cluster time. It is
 * omitted when 0.
 *
 * `format` versions the data directory as a whole, and a build opens only its own. Formats 1 and 2 are those of the
 * versions 0.1.0 and 0.2.0. `min_level` is the feature level that a build must support to start on the directory.
 */

import { randomBytes } from 'node:crypto';
import {
  closeSync,
  existsSync,
  fsyncSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import * as z from 'zod';
import { renamePathBlocking, syncDirectoryBlocking } from '../../file-system.ts';
import { isDiskFull, type PeerAddress } from '../../raft/index.ts';
import { FIRST_LEVEL, NEWEST_LEVEL } from '../../shardctrl/index.ts';
import { outdatedDirectoryMessage } from '../config/outdated-directory.ts';

const FORMAT = 3;

/** Read first, because other formats and higher levels may have other fields. */
const versionSchema = z.object({ format: z.int().min(1), min_level: z.int().min(FIRST_LEVEL).optional() });

const identitySchema = z.strictObject({
  ...versionSchema.required().shape,
  id: z.string().min(1),
  incarnation: z.string().regex(/^[0-9a-f]{32}$/),
  /** Null until the node has bootstrapped or joined a cluster. */
  cluster_id: z.string().nullable(),
  clock_offset_ms: z.int().default(0),
  peers: z.record(z.string().min(1), z.string().min(1)).optional(),
  incarnations: z.record(z.string().min(1), z.string().min(1)).optional(),
});

export interface Identity {
  readonly id: string;
  readonly incarnation: string;
  readonly clusterId: string | null;
  readonly minLevel: number;
  /** Cluster time minus the local wall clock. */
  readonly clockOffsetMs: number;
  readonly peers: ReadonlyMap<string, PeerAddress>;
}

/** Other users of the host could otherwise read every value without a token. */
export const DATA_DIR_MODE = 0o700;

export const newIncarnation = (): string => randomBytes(16).toString('hex');

function createIdentity(dataDir: string, id: string): Identity {
  // Nothing says which node, cluster or version these files belong to, and a new node would delete the state.
  const found = hasLog(join(dataDir, 'log')) ? 'a log' : hasState(dataDir) ? 'the state of replicas' : null;
  if (found !== null) {
    throw new Error(
      `${dataDir} has ${found} but no node.json: restore the file, or empty data_dir and replace the node`,
    );
  }
  try {
    mkdirSync(dataDir, { recursive: true, mode: DATA_DIR_MODE });
  } catch (error) {
    throw new Error(`cannot create data_dir ${dataDir}: ${(error as Error).message}`);
  }
  const fresh: Identity = {
    id,
    incarnation: newIncarnation(),
    clusterId: null,
    minLevel: FIRST_LEVEL,
    clockOffsetMs: 0,
    peers: new Map(),
  };
  saveIdentity(dataDir, fresh);
  return fresh;
}

function parseFile<T>(file: string, text: string, schema: z.ZodType<T>): T {
  try {
    return schema.parse(JSON.parse(text));
  } catch {
    throw new Error(`${file} is corrupt or has an unsupported format; restore the original file`);
  }
}

function checkVersion(
  dataDir: string,
  { format, min_level: level = FIRST_LEVEL }: z.infer<typeof versionSchema>,
): void {
  if (format < FORMAT) throw new Error(outdatedDirectoryMessage(dataDir));
  if (format > FORMAT) throw new Error(`${dataDir} has format ${format}, which needs a newer version of quorate`);
  if (level > NEWEST_LEVEL) {
    throw new Error(`${dataDir} needs a build with feature level ${level}: a finalized upgrade cannot be rolled back`);
  }
}

/** Loads the identity, or creates it on the first start. Throws if the file is invalid or belongs to another node. */
export function openIdentity(dataDir: string, id: string): Identity {
  const file = join(dataDir, 'node.json');
  if (!existsSync(file)) return createIdentity(dataDir, id);
  const text = readFileSync(file, 'utf8');
  checkVersion(dataDir, parseFile(file, text, versionSchema));
  const parsed = parseFile(file, text, identitySchema);
  if (parsed.id !== id) {
    // Left by a failed first start, perhaps with a mistyped id.
    if (parsed.cluster_id === null && !hasLog(join(dataDir, 'log'))) return createIdentity(dataDir, id);
    throw new Error(`${dataDir} belongs to node ${parsed.id}, not to ${id}: check id and data_dir`);
  }
  const { peers: addresses = {}, incarnations = {} } = parsed;
  const known = Object.entries(addresses).map(
    ([node, address]) => [node, { address, incarnation: incarnations[node] ?? null }] as const,
  );
  const peers = new Map(known);
  return {
    id,
    incarnation: parsed.incarnation,
    clusterId: parsed.cluster_id,
    minLevel: parsed.min_level,
    clockOffsetMs: parsed.clock_offset_ms,
    peers,
  };
}

/** Reads the identity without creating one. Returns null if there is none, and throws if the file is invalid. */
export function peekIdentity(dataDir: string): Pick<Identity, 'incarnation' | 'clusterId'> | null {
  const file = join(dataDir, 'node.json');
  if (!existsSync(file)) return null;
  const { incarnation, cluster_id: clusterId } = parseFile(file, readFileSync(file, 'utf8'), identitySchema);
  return { incarnation, clusterId };
}

/** True if the log directory contains a segment. An empty volume may still hold other entries. */
export const hasLog = (directory: string): boolean =>
  existsSync(directory) && readdirSync(directory).some((name) => name.endsWith('.wal'));

/** Looks for engines by name, because `state` may be a mount point with other entries, such as `lost+found`. */
function hasState(dataDir: string): boolean {
  const directory = join(dataDir, 'state');
  return existsSync(directory) && readdirSync(directory).some((name) => /^g\d+-/.test(name));
}

/** Replaces the file atomically and durably. */
export function saveIdentity(dataDir: string, identity: Identity): void {
  const file = join(dataDir, 'node.json');
  const { id, incarnation, clusterId, minLevel, clockOffsetMs, peers } = identity;
  const sorted = [...peers].sort(([a], [b]) => (a < b ? -1 : 1));
  const addresses = sorted.map(([node, { address }]) => [node, address]);
  const incarnations = sorted.flatMap(([node, { incarnation }]) => (incarnation === null ? [] : [[node, incarnation]]));
  const known = {
    ...(clockOffsetMs === 0 ? {} : { clock_offset_ms: clockOffsetMs }),
    ...(addresses.length === 0 ? {} : { peers: Object.fromEntries(addresses) }),
    ...(incarnations.length === 0 ? {} : { incarnations: Object.fromEntries(incarnations) }),
  };
  const fields = { format: FORMAT, min_level: minLevel, id, incarnation, cluster_id: clusterId, ...known };
  const text = `${JSON.stringify(fields, null, 2)}\n`;
  const fd = openSync(`${file}.new`, 'w');
  try {
    // `writeSync` may silently write only a part if the disk is full.
    writeFileSync(fd, text);
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
  renamePathBlocking(`${file}.new`, file);
  syncDirectoryBlocking(dataDir);
}

/** Saves the peers if they have changed, and returns the updated identity. */
export function savePeers(dataDir: string, identity: Identity, peers: ReadonlyMap<string, PeerAddress>): Identity {
  const known = identity.peers;
  const isKnown = (node: string, { address, incarnation }: PeerAddress): boolean => {
    const before = known.get(node);
    return before?.address === address && before.incarnation === incarnation;
  };
  if (peers.size === known.size && [...peers].every(([node, peer]) => isKnown(node, peer))) return identity;
  const changed = { ...identity, peers: new Map(peers) };
  saveIdentity(dataDir, changed);
  return changed;
}

/**
 * Like `savePeers`, but a full disk leaves the identity unchanged: the node can still serve reads, and the next map
 * triggers another attempt.
 */
export function savePeersUnlessDiskFull(
  dataDir: string,
  identity: Identity,
  peers: ReadonlyMap<string, PeerAddress>,
  onDiskFull: (error: unknown) => void,
): Identity {
  try {
    return savePeers(dataDir, identity, peers);
  } catch (error) {
    if (!isDiskFull(error)) throw error;
    onDiskFull(error);
    return identity;
  }
}
