/**
 * Checks state machine safety and leader completeness (Raft dissertation, figure 3.2). All replicas must commit the
 * same entry at each index, and a leader must hold every entry committed in an earlier term. A leader elected by
 * delayed votes need not hold entries committed in later terms.
 */
import { crc32c } from '@node-rs/crc32';
import { index, type Replica } from '../../../../src/raft/index.js';
import { type ClusterState, type Invariant, nameOf } from '../invariant.js';

interface Book {
  /** By index, from 1. */
  readonly terms: number[];
  readonly sums: number[];
  /** The term in which the entry was seen committed first. */
  readonly committedIn: number[];
}

export class CommittedLog implements Invariant {
  readonly name = 'state machine safety and leader completeness';
  readonly #books = new Map<number, Book>();
  /** The last index compared for each replica instance. */
  readonly #seen = new WeakMap<Replica, number>();
  readonly #leads = new WeakMap<Replica, number>();

  /** Returns the last entry seen committed in the group, or null. */
  last(group: number): { readonly index: number; readonly term: number } | null {
    const book = this.#books.get(group);
    const last = (book?.terms.length ?? 1) - 1;
    return last === 0 ? null : { index: last, term: book!.terms[last]! };
  }

  /** Returns the term of the committed entry at this index, if any. */
  termAt(group: number, at: number): number | undefined {
    return this.#books.get(group)?.terms[at];
  }

  check(state: ClusterState): string | null {
    for (const { node, group, replica } of state.changed) {
      const book = this.#book(group);
      const wrong = this.#compare(book, replica) ?? this.#complete(book, replica);
      if (wrong !== null) return `${node} ${nameOf(group)}: ${wrong}`;
    }
    return null;
  }

  #book(group: number): Book {
    const book = this.#books.get(group) ?? { terms: [0], sums: [0], committedIn: [0] };
    this.#books.set(group, book);
    return book;
  }

  #compare(book: Book, replica: Replica): string | null {
    const commit = replica.commit;
    let at = this.#seen.get(replica) ?? 0;
    while (at < commit) {
      const entries = replica.entriesFrom(index(at + 1), 1 << 20);
      if (entries.length === 0) break;
      for (const entry of entries) {
        if (entry.index > commit) break;
        at = entry.index;
        const sum = crc32c(entry.data);
        if (book.terms.length === at) {
          book.terms.push(entry.term);
          book.sums.push(sum);
          book.committedIn.push(replica.term);
        } else if (book.terms[at] !== undefined && (book.terms[at] !== entry.term || book.sums[at] !== sum)) {
          return `committed entry ${at} (term ${entry.term}) differs from another replica's (term ${book.terms[at]})`;
        }
      }
    }
    this.#seen.set(replica, Math.max(at, commit));
    return null;
  }

  #complete(book: Book, replica: Replica): string | null {
    if (replica.role !== 'leader' || this.#leads.get(replica) === replica.term) return null;
    this.#leads.set(replica, replica.term);
    let known = book.terms.length - 1;
    while (known > 0 && book.committedIn[known]! >= replica.term) known--;
    if (known === 0) return null;
    const last = index(known);
    if (replica.lastIndex < last)
      return `leads term ${replica.term} with a log up to ${replica.lastIndex}; ${last} is committed`;
    const term = replica.termAt(last);
    if (term !== null && term !== book.terms[last]) {
      return `leads term ${replica.term}, but its entry ${last} has term ${term}, not ${book.terms[last]}`;
    }
    return null;
  }
}
