/**
 * Writes to a mirror's destination. Each transaction compares the checkpoint's revision, so a delayed request of a killed
 * or paused mirror has no effect. After any error, call `load()` before the next write. See docs/design/mirror.md.
 */
import { hasPrefix } from '../../api/data/key-range.ts';
import { checkpointKey, stagedKey } from '../../api/data/mirror-keys.ts';
import { MAX_EXPIRES_AT_MS, MAX_NARROW_TXN_KEYS } from '../../api/limits/cluster-limits.ts';
import { hasCode } from '../../client/errors.ts';
import { type QuorateClient, QuorateError } from '../../client/index.ts';
import { type Change, type ChangeSet, decodeSet, encodeSet } from './change-set.ts';
import {
  type Checkpoint,
  hasEnded,
  NEW_CHECKPOINT,
  namesOf,
  overlap,
  type Progress,
  parseCheckpoint,
  readMirrors,
  selectMirrors,
} from './checkpoint.ts';
import { laggingCounters } from './mirrored-logs.ts';
import { changeProtection, protectionOf, readProtections } from './protection.ts';

/** With the checkpoint, a transaction of this many keys has no limit on the size of the values that it replaces. */
const NARROW_KEYS = MAX_NARROW_TXN_KEYS - 1;
/** How often `promote` tries if the outcomes of its writes are unknown. */
const PROMOTE_ATTEMPTS = 5;

const deletionOf = ({ key }: { readonly key: Buffer }): Change => ({ key, value: null });

/** Another process has changed the checkpoint, or discarded what this one has staged. */
class Conflict extends QuorateError {
  constructor() {
    super({ code: 'unavailable', status: 503, detail: 'the checkpoint has changed' });
  }
}

export class Destination {
  /** As last loaded or committed. */
  checkpoint = NEW_CHECKPOINT;
  /** The number of writes and deletions of mirrored keys. */
  applied = 0;
  readonly #client: QuorateClient;
  readonly #prefix: Buffer;
  readonly #key: Buffer;
  #revision: string | null = null;

  constructor(client: QuorateClient, prefix: Buffer) {
    this.#client = client;
    this.#prefix = prefix;
    this.#key = checkpointKey(prefix);
  }

  /** Reads the checkpoint. Returns false if there is none. */
  async load(): Promise<boolean> {
    const stored = await this.#client.get(this.#key);
    this.checkpoint = stored === null ? NEW_CHECKPOINT : parseCheckpoint(stored.value);
    this.#revision = stored?.revision ?? null;
    return stored !== null;
  }

  /**
   * Writes changes and updates the checkpoint atomically.
   * @param update null leaves the checkpoint alone
   * @param required a key that must exist
   * @throws QuorateError `unavailable` also if another writer has changed the checkpoint
   */
  async commit(changes: ChangeSet, update: Partial<Checkpoint> | null, required?: Buffer): Promise<void> {
    const next = { ...this.checkpoint, ...update };
    const txn = this.#client.txn().ifRevision(this.#key, this.#revision);
    if (required !== undefined) txn.ifExists(required);
    const withCheckpoint = update === null ? null : txn.putJson(this.#key, next);
    for (const change of changes) {
      if (change.value === null) txn.delete(change.key);
      else {
        const expiresAt = Math.min(change.expiresAtMs, MAX_EXPIRES_AT_MS) || undefined;
        txn.put(change.key, change.value, {
          contentType: change.contentType ?? undefined,
          expiresAt,
          logStamp: change.logStamp,
        });
      }
    }
    // The checkpoint reveals the outcome, so an idempotency record would only cost space.
    const outcome = await (withCheckpoint ?? txn).commit({ idempotencyKey: false });
    if (!outcome.succeeded) throw new Conflict();
    this.checkpoint = next;
    this.#revision = withCheckpoint === null ? this.#revision : outcome.results[0]!.revision;
  }

  /** Like `commit`, but returns false if the values that the changes replace are too large for one transaction. */
  async #tryCommit(changes: ChangeSet, update: Partial<Checkpoint>): Promise<boolean> {
    try {
      await this.commit(changes, update);
      return true;
    } catch (error) {
      if (hasCode(error, 'value_too_large') && changes.length > NARROW_KEYS) return false;
      throw error;
    }
  }

  /** Applies a set, in several transactions if need be. The last one updates the checkpoint and deletes the `parts`. */
  async apply(changes: ChangeSet, update: Partial<Checkpoint> = {}, parts: ChangeSet = []): Promise<void> {
    if (!(await this.#tryCommit([...changes, ...parts], update))) {
      for (let at = 0; at < changes.length; at += NARROW_KEYS)
        await this.commit(changes.slice(at, at + NARROW_KEYS), {});
      await this.commit(parts, update);
    }
    this.applied += changes.length;
  }

  /**
   * Applies a point if it fits one transaction. Otherwise it only stages the point, and `applyStaged` must follow.
   * @param partBytes the largest value that the destination accepts
   */
  async receive(point: AsyncIterable<ChangeSet>, progress: Progress, partBytes: number): Promise<void> {
    let sets = 0;
    let held: ChangeSet = [];
    for await (const changes of point) {
      if (held.length > 0) await this.#stage(held, sets++, partBytes, {});
      held = changes;
    }
    if (sets === 0 && (await this.#tryCommit(held, progress))) this.applied += held.length;
    else await this.#stage(held, sets, partBytes, { staged: { sets: sets + 1, applied: 0, progress } });
  }

  #stage(changes: ChangeSet, set: number, partBytes: number, update: Partial<Checkpoint>): Promise<void> {
    const bytes = encodeSet(changes);
    const parts = Array.from({ length: Math.ceil(bytes.length / partBytes) }, (_, part) => ({
      key: stagedKey(this.#prefix, set, part),
      value: bytes.subarray(part * partBytes, (part + 1) * partBytes),
      contentType: null,
      expiresAtMs: 0,
    }));
    // `discardIncomplete` deletes the first part first, so while that part exists, all do.
    return this.commit(parts, update, set === 0 ? undefined : stagedKey(this.#prefix, 0, 0));
  }

  /** Applies the rest of the staged point, if there is one. If somebody has damaged it, requests a full copy instead. */
  async applyStaged(): Promise<void> {
    for (let { staged } = this.checkpoint; staged !== null; { staged } = this.checkpoint) {
      const parts = await this.#readParts(staged.applied);
      const changes = decodeSet(Buffer.concat(parts.map(({ value }) => value)), this.#prefix);
      if (changes === null) {
        await this.commit([], { staged: null, positions: null, consistent: false });
        return this.discardIncomplete();
      }
      const applied = staged.applied + 1;
      const update = applied < staged.sets ? { staged: { ...staged, applied } } : { ...staged.progress, staged: null };
      await this.apply(changes, update, parts.map(deletionOf));
    }
  }

  async #readParts(set: number) {
    const parts: { readonly key: Buffer; readonly value: Buffer }[] = [];
    for await (const { key, value } of this.#client.list({ prefix: stagedKey(this.#prefix, set) }))
      parts.push({ key, value: value! });
    return parts;
  }

  /** Deletes a point that was staged only in part. It writes nothing, so that it works after staging has filled the disks. */
  async discardIncomplete(): Promise<void> {
    if (this.checkpoint.staged !== null) return;
    const parts: Change[] = [];
    for await (const part of this.#client.list({ prefix: stagedKey(this.#prefix), keysOnly: true })) {
      if (parts.push(deletionOf(part)) === NARROW_KEYS) await this.commit(parts.splice(0), null);
    }
    if (parts.length > 0) await this.commit(parts, null);
  }

  /**
   * Makes the prefix read-only for other writers, unless it has been since the last full copy began.
   * Returns the id of that protection, or null if the destination's feature level is too low.
   */
  async protect(): Promise<string | null> {
    for (;;) {
      const seen = await readProtections(this.#client);
      const current = protectionOf(seen, this.#prefix);
      if (!seen.supported || (current !== null && current === this.checkpoint.protection)) return current;
      // A promotion before this write makes it fail. A later promotion changes the list, which fails or undoes the next.
      await this.commit([], {});
      const changed = await changeProtection(this.#client, this.#prefix, true, seen);
      const id = changed && protectionOf(changed, this.#prefix);
      if (id !== null) return id;
    }
  }

  /**
   * Fences the mirror, finishes or discards its last point, and makes the prefix writable. It needs neither the source
   * nor the mirror's process.
   */
  async promote(): Promise<void> {
    await this.load();
    // An incomplete point may have filled the disks, which would reject the writes below.
    await this.discardIncomplete().catch(ignoreConflict);
    if (!this.checkpoint.promoted) {
      // A busy mirror would win every race for the checkpoint. A new revision makes its next write fail, and it then waits.
      await this.#client.touch(this.#key, 'none');
      await this.load();
      const { consistent, staged } = this.checkpoint;
      await this.commit([], { promoted: true, check_logs: !consistent || staged !== null });
    }
    await this.discardIncomplete();
    await this.applyStaged();
    if (this.checkpoint.check_logs) await this.#raiseCounters();
    const seen = await readProtections(this.#client);
    // A reset and a new mirror may have followed, whose protection must stay.
    await this.load();
    if (!this.checkpoint.promoted) throw new Conflict();
    if (seen.supported && (await changeProtection(this.#client, this.#prefix, false, seen)) === null)
      throw new Conflict();
  }

  async #raiseCounters(): Promise<void> {
    if (!this.checkpoint.consistent) {
      for await (const counters of laggingCounters(this.#client, this.#prefix))
        for (let at = 0; at < counters.length; at += NARROW_KEYS)
          await this.commit(counters.slice(at, at + NARROW_KEYS), {});
    }
    await this.commit([], { check_logs: false });
  }
}

function ignoreConflict(error: unknown): void {
  if (!(error instanceof Conflict)) throw error;
}

/** Deletes the checkpoints of earlier promotions within a mirror's prefix, which its own would bring back to the status. */
async function deleteReplaced(client: QuorateClient, prefix: Buffer): Promise<void> {
  const inner = await readMirrors(client, prefix, (other) => hasPrefix(other, prefix) && !other.equals(prefix));
  for (const mirror of inner.filter(hasEnded)) await client.delete(checkpointKey(mirror.prefix));
}

async function requireWritable(client: QuorateClient, prefix: Buffer): Promise<void> {
  const others = (await readProtections(client)).prefixes
    .map((each) => ({ prefix: Buffer.from(each.prefix, 'base64') }))
    .filter((other) => overlap(other.prefix, prefix));
  if (others.length > 0)
    throw new Error(`keys stay read-only for the mirror of ${namesOf(others)}; promote it to make them writable`);
  if (prefix.length === 0) return;
  // A token that is limited to the prefix cannot see a wider mirror. A deletion whose condition never holds reveals one.
  await client.delete(prefix, { ifMatch: String(Number.MAX_SAFE_INTEGER) }).catch((error: unknown) => {
    if (hasCode(error, 'read_only'))
      throw new Error('keys stay read-only for the mirror of a shorter prefix; promote it to make them writable');
    if (!hasCode(error, 'precondition_failed') && !hasCode(error, 'permission_denied')) throw error;
  });
}

/**
 * Promotes the mirror of exactly `selected`, or all mirrors if it is empty. After an error, it can be repeated.
 * @throws Error if there is no such mirror, or if another mirror keeps some of the keys read-only
 */
export async function promote(client: QuorateClient, selected: Buffer): Promise<void> {
  for (const { prefix, checkpoint } of await selectMirrors(client, selected)) {
    if (!checkpoint.promoted) await deleteReplaced(client, prefix);
    const destination = new Destination(client, prefix);
    for (let attempt = 1; ; attempt++) {
      try {
        await destination.promote();
        break;
      } catch (error) {
        if (!hasCode(error, 'outcome_unknown') || attempt >= PROMOTE_ATTEMPTS) ignoreConflict(error);
      }
    }
  }
  await requireWritable(client, selected);
}
