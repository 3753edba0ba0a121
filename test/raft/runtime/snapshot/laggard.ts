/** Sets up a group in which one follower needs a snapshot. */
import type { RaftSettings } from '../../../../src/raft/index.ts';
import type { SnapshotFrame } from '../../../../src/raft/runtime/snapshot/snapshot-codec.ts';
import { World, type WorldNode } from '../world.ts';

export const BIG = 'x'.repeat(10_000);
export const TINY = { snapshotLogBytes: 20_000 };

/** `count` registers of 10 kB. */
export const fat = (count: number, name = 'k'): string[] =>
  Array.from({ length: count }, (_, i) => `${name}${i}=${i}${BIG}`);

/** Crashes n3 and writes `commands`, so that it needs a snapshot. */
export async function withLaggard(
  seed: string,
  commands: readonly string[],
  settings: Partial<RaftSettings> = {},
): Promise<{ world: World; n3: WorldNode }> {
  const world = await World.ready(seed, { ...TINY, ...settings });
  const n3 = world.nodes[2]!;
  await world.put(['before=1']);
  await world.converged();
  n3.crash();
  await world.put(commands);
  await world.until(() => world.leader!.replica.status().firstIndex > 10 && world.leader!.replica.retainedBytes === 0);
  return { world, n3 };
}

export const framesOf = (node: WorldNode): SnapshotFrame[] => {
  const frames: SnapshotFrame[] = [];
  node.onSnapshotFrame = (frame) => {
    frames.push(frame);
    return true;
  };
  return frames;
};
