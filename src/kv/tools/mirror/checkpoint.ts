/** A mirror's progress, stored as a JSON value at the destination. */
import * as z from 'zod';
import type { QuorateClient } from '../../client/index.js';

const CHECKPOINT_PREFIX = Buffer.from('.quorate/mirror/');

const checkpointSchema = z.object({
  /** The id of the mirror process that may write. */
  owner: z.string().nullable(),
  /** The source's changes up to this watch cursor have been applied. Null requests a full copy. */
  cursor: z.string().nullable(),
  /** The first key that the full copy has not reached, in base64. Null if no copy is running. */
  copy_from: z.string().nullable(),
  /** The destination has every change that the source acknowledged before this Unix time, by the mirror's clock. */
  complete_until_ms: z.number().nullable(),
  /** The destination has taken over from the source, so no mirror may write to it. */
  promoted: z.boolean(),
});

export type Checkpoint = Readonly<z.output<typeof checkpointSchema>>;

export const NEW_CHECKPOINT: Checkpoint = {
  owner: null,
  cursor: null,
  copy_from: null,
  complete_until_ms: null,
  promoted: false,
};

export const checkpointKey = (prefix: Buffer): Buffer => Buffer.concat([CHECKPOINT_PREFIX, prefix]);

/** Checkpoints describe the cluster that holds them, so they are neither mirrored nor exported. */
export const isCheckpointKey = (key: Buffer): boolean =>
  key.subarray(0, CHECKPOINT_PREFIX.length).equals(CHECKPOINT_PREFIX);

export function parseCheckpoint(value: Buffer): Checkpoint {
  try {
    return checkpointSchema.parse(JSON.parse(value.toString()));
  } catch {
    throw new Error("the mirror's checkpoint at the destination is malformed; run 'quorate mirror reset'");
  }
}

export interface MirrorStatus {
  readonly state: 'copying' | 'following' | 'promoted';
  /** RFC 3339. Null until the first full copy is complete. */
  readonly complete_until: string | null;
  /** An upper bound on the age of the oldest change that the destination lacks. */
  readonly lag_ms: number | null;
}

export function statusOf(checkpoint: Checkpoint, nowMs: number): MirrorStatus {
  const { promoted, cursor, copy_from: copyFrom, complete_until_ms: untilMs } = checkpoint;
  const running = cursor === null || copyFrom !== null ? 'copying' : 'following';
  return {
    state: promoted ? 'promoted' : running,
    complete_until: untilMs === null ? null : new Date(untilMs).toISOString(),
    lag_ms: untilMs === null || promoted ? null : Math.max(0, Math.round(nowMs - untilMs)),
  };
}

/** Returns the checkpoints of the mirrors whose prefixes start with `within`. */
export async function listCheckpoints(destination: QuorateClient, within: Buffer) {
  const found: { readonly prefix: Buffer; readonly checkpoint: Checkpoint }[] = [];
  for await (const { key, value } of destination.list({ prefix: checkpointKey(within), atomic: false })) {
    found.push({ prefix: key.subarray(CHECKPOINT_PREFIX.length), checkpoint: parseCheckpoint(value!) });
  }
  return found;
}

/** Fences the mirrors whose prefixes start with `within`. Unconditional, so that a busy mirror cannot starve it. */
export async function promote(destination: QuorateClient, within: Buffer): Promise<void> {
  for (const { prefix, checkpoint } of await listCheckpoints(destination, within)) {
    await destination.putJson(checkpointKey(prefix), { ...checkpoint, promoted: true });
  }
}

/** Makes the mirror of `prefix` start a full copy, which overwrites or deletes whatever the destination has there. */
export async function reset(destination: QuorateClient, prefix: Buffer): Promise<void> {
  await destination.putJson(checkpointKey(prefix), NEW_CHECKPOINT);
}
