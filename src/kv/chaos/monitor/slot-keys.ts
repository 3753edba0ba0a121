/** Finds a key for every slot, so that probes can target a shard. */
import { SLOT_COUNT, slotOfKey } from '../../../shardctrl/index.ts';

/** Returns keys indexed by slot, found by brute force. */
export function keysOfSlots(prefix: string): readonly string[] {
  const keys: string[] = new Array(SLOT_COUNT).fill('');
  let missing = SLOT_COUNT;
  for (let next = 0; missing > 0; next++) {
    const key = `${prefix}${next.toString(36)}`;
    const slot = slotOfKey(Buffer.from(key));
    if (keys[slot] !== '') continue;
    keys[slot] = key;
    missing--;
  }
  return keys;
}
