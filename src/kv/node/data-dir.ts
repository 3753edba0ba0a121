/**
 * Opens a node's identity together with its write-ahead log. An incarnation stands for the votes and entries in its
 * log, so a member whose log is lost or unreadable continues as a new incarnation, which must be readmitted. What is
 * left of the old one is quarantined until then. A drained node starts in the same way.
 */
import { chmodSync, existsSync, lstatSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { diskSpace, type EventSink, LogCorruptError, type LogStorage, openLogStorage } from '../../raft/index.ts';
import type { NodeConfig } from '../config/config.ts';
import { hasLog, type Identity, newIncarnation, openIdentity, saveIdentity } from './identity.ts';
import { loadFences } from './marker-files.ts';
import { QUARANTINE, quarantineFiles, unfinishedMark } from './quarantine.ts';

/** Enough for elections, the writes in flight when a disk fills up, and some ten thousand deletions. */
const LOG_HEADROOM_BYTES = 2 * 1024 * 1024;
const GROUP_AND_OTHERS = 0o077;

/** The end mark lies outside `log/`, so that it also reveals a directory that was replaced by an older copy. */
const openLog = (dataDir: string): Promise<LogStorage> =>
  openLogStorage({
    directory: join(dataDir, 'log'),
    endMarkFile: join(dataDir, 'log.end'),
    headroomBytes: Math.min(LOG_HEADROOM_BYTES, Math.floor(diskSpace(dataDir).totalBytes / 64)),
  });

/** @throws if the directory is in use, belongs to another node or version, or leads to no cluster */
export async function openDataDir(
  config: NodeConfig,
  event: EventSink,
): Promise<{ identity: Identity; wal: LogStorage }> {
  const { dataDir } = config;
  const directory = join(dataDir, 'log');
  // A volume that is not mounted yet would otherwise count as lost, and cost the node its incarnation.
  for (const path of [directory, join(dataDir, 'state')]) {
    if (existsSync(dataDir) && !existsSync(path) && lstatSync(path, { throwIfNoEntry: false }))
      throw new Error(`${path} is a symbolic link to a missing directory: mount its volume, or create the directory`);
  }
  const identity = openIdentity(dataDir, config.id);
  // An initial member votes as soon as it has saved its peers, which is before it learns the cluster id.
  const isMember = identity.clusterId !== null || identity.peers.size > 0;
  if (!isMember && config.bootstrap === null && config.join.length === 0) {
    throw new Error(`${dataDir} holds no cluster: set bootstrap to create one, or join to join one`);
  }
  const isDrained = loadFences(dataDir, identity.incarnation).get(identity.incarnation) === 'drained';
  let reason = 'the log is lost';
  try {
    // Opening a missing log would create an empty one and hide the loss.
    if (!isMember || hasLog(directory)) {
      // A drained node opens its log too, because that fails if another process is using the directory.
      const wal = await openLog(dataDir);
      if (!isDrained && !existsSync(unfinishedMark(dataDir, identity))) return { identity, wal };
      await wal.close();
    }
  } catch (error) {
    if (!isMember || !(error instanceof LogCorruptError)) throw error;
    reason = `the log is corrupt: ${error.message}`;
  }
  const text = `${isDrained ? 'this node was drained' : reason}; starting as a new incarnation`;
  event(isDrained ? 'info' : 'error', text, { quarantine: join(dataDir, QUARANTINE) });
  // The peers of a drained node may have become new incarnations since it left, and it must not reject those.
  const addresses = [...identity.peers].map(([id, peer]) => [id, { ...peer, incarnation: null }] as const);
  const old = isDrained ? { ...identity, peers: new Map(addresses) } : identity;
  return { identity: await reincarnate(dataDir, old, isDrained), wal: await openLog(dataDir) };
}

/** After a crash, the quarantine is marked as unfinished or the log is missing, so the next start repeats the steps. */
async function reincarnate(dataDir: string, old: Identity, isDrained: boolean): Promise<Identity> {
  quarantineFiles(dataDir, old, isDrained);
  // Keeping the cluster id prevents a second bootstrap. Without one, dropping the peers keeps the node from voting.
  const identity = { ...old, incarnation: newIncarnation(), peers: old.clusterId === null ? new Map() : old.peers };
  saveIdentity(dataDir, identity);
  rmSync(unfinishedMark(dataDir, old));
  // A member never starts on a log that was created by the same open.
  await (await openLog(dataDir)).close();
  return identity;
}

/**
 * Closes the subdirectories that hold keys and values to other users of the host. The node creates `data_dir` with a
 * private mode, but operators often create it themselves, and it may be shared with other programs.
 */
export function hideData(dataDir: string, event: EventSink): void {
  for (const path of ['log', 'state', QUARANTINE].map((name) => join(dataDir, name))) {
    const mode = statSync(path, { throwIfNoEntry: false })?.mode ?? 0;
    try {
      if ((mode & GROUP_AND_OTHERS) !== 0) chmodSync(path, mode & ~GROUP_AND_OTHERS);
    } catch (error) {
      // Such as a mount point that root owns, and that the node may write to as a member of its group.
      event('warn', `cannot make ${path} private`, { reason: (error as Error).message });
    }
  }
}
