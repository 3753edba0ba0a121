/**
 * The incarnations that may never take part in the cluster again, which can include this node's own.
 *
 * A node's shard map is missing or outdated after a restart, so fences are saved separately, before they take effect.
 * The rejection of a replaced node names the other replaced incarnations too. It then rejects those in turn, and nodes
 * that were lost together stop even if only one of them reaches a survivor.
 */
import type { ShardMap } from '../../../shardctrl/index.js';

/** `drained` is like `removed`, except that the node's next start discards its data and joins as a new incarnation. */
export type FenceKind = 'drained' | 'removed' | 'replaced';

/** Starts the reason for a rejection, followed by the replaced incarnations. Peers parse it, so it must not change. */
const REPLACED = 'this data_dir was replaced by a new incarnation of the node; replaced: ';
/** The number of incarnations that fit into the size limit of a rejection's reason. */
const INCARNATIONS_PER_REJECTION = 24;

export class Fences {
  /** Oldest first. */
  readonly #kinds: Map<string, FenceKind>;
  readonly #save: (incarnation: string, kind: FenceKind) => void;

  constructor(saved: ReadonlyMap<string, FenceKind>, save: (incarnation: string, kind: FenceKind) => void) {
    this.#kinds = new Map(saved);
    this.#save = save;
  }

  kindOf(incarnation: string): FenceKind | undefined {
    return this.#kinds.get(incarnation);
  }

  /** Idempotent. */
  add(incarnation: string, kind: FenceKind): void {
    if (this.#kinds.has(incarnation)) return;
    this.#save(incarnation, kind);
    this.#kinds.set(incarnation, kind);
  }

  learnFromMap({ replaced = [] }: ShardMap): void {
    this.#addReplaced(replaced);
  }

  /** Fences the incarnations that a peer's rejection lists. Returns false if `rejectionOf` did not produce it. */
  learnFromRejection(reason: string): boolean {
    const list = reason.split(REPLACED)[1];
    if (list !== undefined) this.#addReplaced(list.split(' '));
    return list !== undefined;
  }

  /** Skips the placeholders of lost nodes, which no process has, and anything unfit for a file name. */
  #addReplaced(incarnations: readonly string[]): void {
    for (const incarnation of incarnations) {
      if (/^(?!lost-)[\w-]{1,64}$/.test(incarnation)) this.add(incarnation, 'replaced');
    }
  }

  /** Returns the reason to reject a connection from the incarnation, or null. */
  rejectionOf(incarnation: string): string | null {
    if (this.kindOf(incarnation) !== 'replaced') return null;
    const others = [...this.#kinds].flatMap(([id, kind]) => (kind === 'replaced' && id !== incarnation ? id : []));
    return REPLACED + [...others, incarnation].slice(-INCARNATIONS_PER_REJECTION).join(' ');
  }
}
