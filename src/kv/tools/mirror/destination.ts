/**
 * Writes to a mirror's destination. Each transaction compares and replaces the checkpoint, so changes are applied
 * exactly once, and a delayed request of a killed or paused mirror has no effect.
 */
import { type QuorateClient, QuorateError } from '../../client/index.js';
import { valueOptionsOf } from '../import/bulk-writer.js';
import type { Change } from './change-set.js';
import { type Checkpoint, checkpointKey, isCheckpointKey, NEW_CHECKPOINT, parseCheckpoint } from './checkpoint.js';

export const RESET_HINT = "to replace its keys with those of the source, run 'quorate mirror reset'";

export class Destination {
  readonly #client: QuorateClient;
  readonly #prefix: Buffer;
  readonly #key: Buffer;
  readonly #owner: string;
  #checkpoint = NEW_CHECKPOINT;
  #revision: string | null = null;
  #hasCommitted = false;

  constructor(client: QuorateClient, prefix: Buffer, owner: string) {
    this.#client = client;
    this.#prefix = prefix;
    this.#key = checkpointKey(prefix);
    this.#owner = owner;
  }

  /** As last loaded or committed. */
  get checkpoint(): Checkpoint {
    return this.#checkpoint;
  }

  /** Reads the checkpoint. Throws if this process must not write to the destination. */
  async load(): Promise<void> {
    const stored = await this.#client.get(this.#key);
    if (stored === null) await this.#requireEmpty();
    this.#checkpoint = stored === null ? NEW_CHECKPOINT : parseCheckpoint(stored.value);
    this.#revision = stored?.revision ?? null;
    const { promoted, owner } = this.#checkpoint;
    if (promoted) throw new Error(`the destination has been promoted; ${RESET_HINT}`);
    if (this.#hasCommitted && owner !== null && owner !== this.#owner) {
      throw new Error('another mirror of this prefix has taken over the destination');
    }
  }

  /** Otherwise, swapping the two clusters on the command line would delete the source's data. */
  async #requireEmpty(): Promise<void> {
    for await (const { key } of this.#client.list({ prefix: this.#prefix, keysOnly: true, atomic: false })) {
      if (!isCheckpointKey(key)) throw new Error(`the destination already has keys under this prefix; ${RESET_HINT}`);
    }
  }

  /**
   * Applies changes and updates the checkpoint atomically. After any error, call `load()` before the next commit.
   * @throws QuorateError `unavailable` also if another writer has changed the checkpoint
   */
  async commit(changes: Iterable<Change>, progress: Partial<Checkpoint> = {}): Promise<void> {
    const next = { ...this.#checkpoint, ...progress, owner: this.#owner };
    const txn = this.#client.txn().ifRevision(this.#key, this.#revision).putJson(this.#key, next);
    for (const change of changes) {
      if (change.value === null) txn.delete(change.key);
      else txn.put(change.key, change.value, valueOptionsOf(change));
    }
    // The checkpoint reveals the outcome, so an idempotency record would only cost space.
    const outcome = await txn.commit({ idempotencyKey: false });
    if (!outcome.succeeded) {
      throw new QuorateError({ code: 'unavailable', status: 503, detail: 'the checkpoint has changed' });
    }
    this.#checkpoint = next;
    this.#revision = outcome.results[0].revision;
    this.#hasCommitted = true;
  }
}
