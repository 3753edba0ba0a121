/** Runs a write without storing anything, and keeps its changes so that they can be stored later, or dropped. */
import type { KvRecord } from '../../../api/data/keys.ts';
import type { KeyAccess } from './key-handle.ts';

/** Stores one change under a revision. */
export type StagedChange = (revision: number) => void;

/** Reads show the key as it was before. The revision of a change is not known yet, so it is reported as 0. */
export class StagedKey implements KeyAccess {
  readonly revision: number | null;
  readonly clockMs: number;
  version: number;
  readonly #key: KeyAccess;
  readonly #changes: StagedChange[];

  /** @param changes receives the changes to this key and to those that are opened through it, in order */
  constructor(key: KeyAccess, changes: StagedChange[]) {
    this.revision = key.revision;
    this.clockMs = key.clockMs;
    this.version = key.version;
    this.#key = key;
    this.#changes = changes;
  }

  get lease(): string | undefined {
    return this.#key.lease;
  }

  read(): KvRecord | null {
    return this.#key.read();
  }

  open(other: Uint8Array): StagedKey {
    return new StagedKey(this.#key.open(other), this.#changes);
  }

  put(...fields: Parameters<KeyAccess['put']>): number {
    this.version++;
    return this.#stage((key) => key.put(...fields));
  }

  putStamped(...fields: Parameters<KeyAccess['putStamped']>): number {
    this.version++;
    return this.#stage((key) => key.putStamped(...fields));
  }

  delete(): number | null {
    return this.revision === null ? null : this.#stage((key) => key.delete());
  }

  #stage(change: (key: KeyAccess) => void): number {
    this.#changes.push((revision) => {
      this.#key.shareRevision!(revision);
      change(this.#key);
    });
    return 0;
  }
}
