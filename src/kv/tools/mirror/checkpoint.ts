/** A mirror's progress, stored as a JSON value at the destination. */
import * as z from 'zod';
import { hasPrefix } from '../../api/data/key-range.ts';
import { checkpointKey, mirroredPrefixOf } from '../../api/data/mirror-keys.ts';
import type { QuorateClient } from '../../client/index.ts';
import { protectionOf, readProtections } from './protection.ts';

const progressSchema = z.object({
  /** The log indexes of the source's shards at the last point that has been applied. Null requests a full copy. */
  positions: z.record(z.string(), z.int()).nullable().default(null),
  /** The destination has every change that the source acknowledged before this Unix time, by the mirror's clock. */
  complete_until_ms: z.number().nullable(),
  /** The destination is the source at one instant, or will be once the staged point is applied. */
  consistent: z.boolean().default(false),
});

const checkpointSchema = progressSchema.extend({
  /** The id of the mirror process that may write. */
  owner: z.string().nullable(),
  /** The id of the source cluster. */
  source: z.string().optional(),
  /**
   * The watch cursor of release 0.4.0, which identifies the source. It is dropped with the first write, so that the
   * commands of that release reject the checkpoint: they would promote half of a point.
   */
  cursor: z.string().nullish(),
  /** The first key that the full copy has not reached, in base64. Null if no copy is running. */
  copy_from: z.string().nullable(),
  /** A point that is staged completely: its number of change sets, how many are applied, and the progress after the last. */
  staged: z.object({ sets: z.int(), applied: z.int(), progress: progressSchema }).nullable().default(null),
  /** The id of the protection that was in force when the last full copy began. Under any other, clients may have written. */
  protection: z.string().nullable().default(null),
  /** The destination has taken over from the source, so no mirror may write to it. */
  promoted: z.boolean(),
});

/** The fields of a checkpoint that a point changes. */
export type Progress = Readonly<z.output<typeof progressSchema>>;
export type Checkpoint = Readonly<z.output<typeof checkpointSchema>>;

export const NEW_CHECKPOINT: Checkpoint = {
  positions: null,
  complete_until_ms: null,
  consistent: false,
  owner: null,
  copy_from: null,
  staged: null,
  protection: null,
  promoted: false,
};

export function parseCheckpoint(value: Buffer): Checkpoint {
  try {
    return checkpointSchema.parse(JSON.parse(value.toString()));
  } catch {
    throw new Error("the mirror's checkpoint at the destination is malformed; run 'quorate mirror reset'");
  }
}

export interface MirrorStatus {
  /** `promoting` means that `mirror promote` has yet to finish a staged point, or to make the prefix writable. */
  readonly state: 'copying' | 'following' | 'promoting' | 'promoted';
  /** Whether a promotion yields the source at one instant. */
  readonly consistent: boolean;
  /** True while a large point is applied in steps. The mirror or a promotion finishes it. */
  readonly point_in_progress: boolean;
  /** RFC 3339. Null until the first full copy is complete. */
  readonly complete_until: string | null;
  /** An upper bound on the age of the oldest change that the destination lacks. */
  readonly lag_ms: number | null;
}

function stateOf({ promoted, staged, consistent, cursor, copy_from: copyFrom }: Checkpoint): MirrorStatus['state'] {
  if (promoted) return staged === null ? 'promoted' : 'promoting';
  return consistent || (cursor && copyFrom === null) ? 'following' : 'copying';
}

export function statusOf(checkpoint: Checkpoint, nowMs: number): MirrorStatus {
  const { promoted, consistent, complete_until_ms: untilMs } = checkpoint;
  return {
    state: stateOf(checkpoint),
    consistent,
    point_in_progress: checkpoint.staged !== null,
    complete_until: untilMs === null ? null : new Date(untilMs).toISOString(),
    lag_ms: untilMs === null || promoted ? null : Math.max(0, Math.round(nowMs - untilMs)),
  };
}

interface ListedMirror {
  readonly prefix: Buffer;
  readonly checkpoint: Checkpoint;
  /** The id of the prefix's protection, or null if clients can write the prefix. */
  readonly protection: string | null;
}

/**
 * Returns the mirrors whose prefixes start with `within`. A read-only prefix is among them even if somebody has deleted
 * its checkpoint, so that it can still be promoted.
 */
export async function listCheckpoints(destination: QuorateClient, within: Buffer): Promise<ListedMirror[]> {
  const protections = await readProtections(destination);
  const found: ListedMirror[] = [];
  for await (const { key } of destination.list({ prefix: checkpointKey(within), keysOnly: true, atomic: false })) {
    const prefix = mirroredPrefixOf(key);
    const stored = prefix && (await destination.get(key));
    if (stored)
      found.push({ prefix, checkpoint: parseCheckpoint(stored.value), protection: protectionOf(protections, prefix) });
  }
  for (const { prefix: base64, id } of protections.prefixes) {
    const prefix = Buffer.from(base64, 'base64');
    if (hasPrefix(prefix, within) && !found.some((other) => other.prefix.equals(prefix)))
      found.push({ prefix, checkpoint: NEW_CHECKPOINT, protection: id });
  }
  return found;
}

/** True if the copy counts as consistent, although the prefix has been writable since its last full copy began. */
export const mayHaveStrays = ({ checkpoint, protection }: ListedMirror): boolean =>
  checkpoint.consistent && !checkpoint.promoted && (protection === null || protection !== checkpoint.protection);

export function listedStatusOf(
  { checkpoint, protection }: ListedMirror,
  nowMs: number,
): MirrorStatus & { readonly read_only: boolean } {
  const status = statusOf(checkpoint, nowMs);
  const isReadOnly = protection !== null;
  return { ...status, state: checkpoint.promoted && isReadOnly ? 'promoting' : status.state, read_only: isReadOnly };
}

/** Makes the mirror of `prefix` start a full copy, which overwrites or deletes whatever the destination has there. */
export async function reset(destination: QuorateClient, prefix: Buffer): Promise<void> {
  await destination.putJson(checkpointKey(prefix), NEW_CHECKPOINT);
}
