/** A mirror's progress, stored as a JSON value at the destination. */
import * as z from 'zod';
import { hasPrefix } from '../../api/data/key-range.ts';
import { checkpointKey, mirroredPrefixOf } from '../../api/data/mirror-keys.ts';
import { quotedKey } from '../../api/text/key-json.ts';
import { hasCode } from '../../client/errors.ts';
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
  /** The promotion has yet to raise the counters of logs, unless the destination turns out to be consistent. */
  check_logs: z.boolean().default(false),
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
  check_logs: false,
};

export function parseCheckpoint(value: Buffer): Checkpoint {
  try {
    return checkpointSchema.parse(JSON.parse(value.toString()));
  } catch {
    throw new Error("the mirror's checkpoint at the destination is malformed; run 'quorate mirror reset'");
  }
}

export interface MirrorStatus {
  /** `promoting` means that `mirror promote` has yet to finish a staged point, to check the logs, or to make the prefix writable. */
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

function stateOf(checkpoint: Checkpoint): MirrorStatus['state'] {
  const { promoted, staged, consistent, cursor, copy_from: copyFrom, check_logs: checksLogs } = checkpoint;
  if (promoted) return staged === null && !checksLogs ? 'promoted' : 'promoting';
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

export interface ListedMirror {
  readonly prefix: Buffer;
  readonly checkpoint: Checkpoint;
  /** The id of the prefix's protection, or null if clients can write the prefix. */
  readonly protection: string | null;
}

export const overlap = (a: Buffer, b: Buffer): boolean => hasPrefix(a, b) || hasPrefix(b, a);

export const namesOf = (mirrors: readonly { readonly prefix: Buffer }[]): string =>
  mirrors.map(({ prefix }) => (prefix.length === 0 ? 'all keys' : quotedKey(prefix))).join(', ');

/** True if a promotion has nothing left to do. */
export const hasEnded = ({ checkpoint, protection }: ListedMirror): boolean =>
  stateOf(checkpoint) === 'promoted' && protection === null;

/** Returns the prefixes of all checkpoints, or of those that start with `granted` if the token may not list all. */
async function storedPrefixes(destination: QuorateClient, granted: Buffer): Promise<Buffer[]> {
  const list = (within: Buffer) =>
    Array.fromAsync(destination.list({ prefix: checkpointKey(within), keysOnly: true, atomic: false }));
  const keys = await list(Buffer.alloc(0)).catch((error: unknown) => {
    if (!hasCode(error, 'permission_denied')) throw error;
    return list(granted);
  });
  return keys.flatMap(({ key }) => mirroredPrefixOf(key) ?? []);
}

/**
 * Returns the mirrors whose prefixes are wanted. A read-only prefix is among them even if somebody has deleted its
 * checkpoint, so that it can still be promoted.
 * @param granted the prefix that the command was given, to which its token may be limited
 */
export async function readMirrors(
  destination: QuorateClient,
  granted: Buffer,
  isWanted: (prefix: Buffer) => boolean,
): Promise<ListedMirror[]> {
  const protections = await readProtections(destination);
  const found: ListedMirror[] = [];
  for (const prefix of (await storedPrefixes(destination, granted)).filter(isWanted)) {
    const stored = await destination.get(checkpointKey(prefix));
    if (stored)
      found.push({ prefix, checkpoint: parseCheckpoint(stored.value), protection: protectionOf(protections, prefix) });
  }
  for (const { prefix: base64, id } of protections.prefixes) {
    const prefix = Buffer.from(base64, 'base64');
    if (isWanted(prefix) && !found.some((other) => other.prefix.equals(prefix)))
      found.push({ prefix, checkpoint: NEW_CHECKPOINT, protection: id });
  }
  return found;
}

/** A promoted mirror no longer describes its keys once a newer mirror overlaps it. */
const withoutReplaced = (mirrors: readonly ListedMirror[]): ListedMirror[] =>
  mirrors.filter(
    (mirror) => !hasEnded(mirror) || !mirrors.some((other) => !hasEnded(other) && overlap(mirror.prefix, other.prefix)),
  );

/** Returns the mirrors whose prefixes start with `within`, except promoted ones that a newer mirror overlaps. */
export async function listCheckpoints(destination: QuorateClient, within: Buffer): Promise<ListedMirror[]> {
  const found = await readMirrors(destination, within, (prefix) => overlap(prefix, within));
  return withoutReplaced(found).filter(({ prefix }) => hasPrefix(prefix, within));
}

/**
 * Returns the mirror of exactly `prefix`, or all mirrors for the empty prefix. A promotion cannot be undone, so a
 * shortened prefix must not select several.
 * @throws Error if there is no such mirror
 */
export async function selectMirrors(destination: QuorateClient, prefix: Buffer): Promise<ListedMirror[]> {
  const found = await listCheckpoints(destination, prefix);
  if (prefix.length === 0) return found;
  const named = found.filter((mirror) => mirror.prefix.equals(prefix));
  if (named.length > 0) return named;
  const others = namesOf(withoutReplaced(await readMirrors(destination, prefix, () => true)));
  const advice = others === '' ? 'check --to' : `it has mirrors of ${others}`;
  throw new Error(`the destination has no mirror of exactly ${quotedKey(prefix)}; ${advice}`);
}

/** A mirror that overlaps another could never run, but its checkpoint would stay in the status. */
export async function requireNoOverlap(destination: QuorateClient, prefix: Buffer): Promise<void> {
  const others = await readMirrors(destination, prefix, (other) => overlap(other, prefix) && !other.equals(prefix));
  const names = namesOf(others.filter((other) => !hasEnded(other)));
  if (names !== '')
    throw new Error(
      `the prefix overlaps the mirror of ${names}; check --prefix, or end that mirror with 'quorate mirror promote'`,
    );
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
  await requireNoOverlap(destination, prefix);
  await destination.putJson(checkpointKey(prefix), NEW_CHECKPOINT);
}
