/** Generates keys that belong to given slots or shards, and works through them. */
import { parseSlots, slotOfKey } from '../../../src/shardctrl/index.ts';
import type { LocalCluster } from './local-cluster.ts';

/** `prefix0`, `prefix1`, … */
export const keysNamed = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, i) => `${prefix}${i}`);

export function slotsOf(text: string): ReadonlySet<number> {
  const parsed = parseSlots(text);
  if (!parsed.ok) throw new Error(`${text}: ${parsed.detail}`);
  const slots = new Set<number>();
  for (const [first, last] of parsed.slots) for (let slot = first; slot <= last; slot++) slots.add(slot);
  return slots;
}

/** The first `count` of `prefix0`, `prefix1`, … in these slots (`0-99,200`). */
export function keysInSlots(slots: string, prefix: string, count: number): string[] {
  const wanted = slotsOf(slots);
  const keys: string[] = [];
  for (let i = 0; keys.length < count; i++) {
    if (wanted.has(slotOfKey(Buffer.from(`${prefix}${i}`)))) keys.push(`${prefix}${i}`);
  }
  return keys;
}

/** The first of `prefix0`, `prefix1`, … that the shard owns now. */
export async function keyOfShard(cluster: LocalCluster, shard: string, prefix: string): Promise<string> {
  const { slots } = (await cluster.map()).shards.find(({ id }) => id === shard)!;
  return keysInSlots(slots, prefix, 1)[0]!;
}

/** Calls `work` for every key, with at most `workers` calls at a time. */
export async function forEachKey(
  keys: readonly string[],
  workers: number,
  work: (key: string, index: number, worker: number) => Promise<unknown>,
): Promise<void> {
  const left = keys.entries();
  const run = async (worker: number): Promise<void> => {
    for (const [index, key] of left) await work(key, index, worker);
  };
  await Promise.all(Array.from({ length: workers }, (_, worker) => run(worker)));
}
