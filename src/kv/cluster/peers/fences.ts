/**
 * The incarnations that may never take part in the cluster again, which can include this node's own.
 *
 * A node's shard map is missing or outdated after a restart, so fences are saved separately, before they take effect.
 * The rejection of a replaced node names the other replaced incarnations too. It then rejects those in turn, and nodes
 * that were lost together stop even if only one of them reaches a survivor.
 */
import { type Admission, type Identity, removalRejection } from '../../../raft/index.ts';

/** `drained` is like `removed`, except that the node's next start discards its data and joins as a new incarnation. */
export type FenceKind = 'drained' | 'removed' | 'replaced';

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

  /** Skips the placeholders of lost nodes, which no process has, and anything unfit for a file name. */
  addReplaced(incarnations: readonly string[]): void {
    for (const incarnation of incarnations) {
      if (/^(?!lost-)[\w-]{1,64}$/.test(incarnation)) this.add(incarnation, 'replaced');
    }
  }

  /** Returns the reason to reject a connection from the incarnation, or null. */
  rejectionOf({ node, incarnation }: Identity): Admission {
    if (this.kindOf(incarnation) !== 'replaced') return null;
    const others = [...this.#kinds].flatMap(([id, kind]) => (kind === 'replaced' && id !== incarnation ? id : []));
    const incarnations = [...others, incarnation].slice(-INCARNATIONS_PER_REJECTION);
    return removalRejection(node, { code: 'replaced', incarnations });
  }
}
