/** Decides which expired keys a list or a snapshot may omit although their deletion has not been applied. */
import type { Replica } from '../../../raft/index.ts';
import { decodeCommand, type ListItem, lockName } from '../../storage/store/index.ts';

/**
 * Returns the time, at most `overdueMs`, by which keys are gone unless a pending command writes them. A command takes effect
 * as of its timestamp, however late it commits, so a key must stay in lists while a timely renewal waits for a disk.
 *
 * @param leader a leader that has passed a read barrier since `overdueMs` was read
 */
export function overdueExpiry(leader: Replica, overdueMs: number): { goneByMs: number; written: Set<string> } {
  const written = new Set<string>();
  let goneByMs = overdueMs;
  for (const data of leader.unappliedCommands()) {
    const decoded = decodeCommand(data);
    if (!('command' in decoded)) continue;
    const { command, timestampMs } = decoded;
    // The shard's clock never goes back, so from here on all commands find these keys expired.
    if (timestampMs >= goneByMs) break;
    for (const write of command.kind === 'batch' ? command.writes : [command]) {
      if ('key' in write) written.add(lockName(write.key));
    }
    if (command.kind.startsWith('txn')) goneByMs = timestampMs;
  }
  return { goneByMs, written };
}

/** Returns a test for the keys that are gone by `overdueExpiry`. */
export function goneKeys(leader: Replica, overdueMs: number): (item: ListItem) => boolean {
  const { goneByMs, written } = overdueExpiry(leader, overdueMs);
  return ({ key, expiresMs }) => expiresMs !== 0 && expiresMs <= goneByMs && !written.has(key.toString('latin1'));
}
