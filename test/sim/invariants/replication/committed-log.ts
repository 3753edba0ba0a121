/**
 * Checks state machine safety and leader completeness (Raft dissertation, figure 3.2). All replicas must commit the
 * same entry at each index, and a leader must hold every entry committed in an earlier term. A leader elected by
 * delayed votes need not hold entries committed in later terms.
 */
import { crc32c } from 'node:zlib';
import { index, type Replica } from '../../../../src/raft/index.ts';
import { type ClusterState, groupName, type Invariant } from '../invariant.ts';

interface CommittedEntries {
  /** By index, from 1 or from the split that created the group. */
  readonly terms: number[];
  readonly checksums: number[];
  /** The term in which the entry was seen committed first. */
  readonly committedIn: number[];
}

export class CommittedLog implements Invariant {
  readonly name = 'state machine safety and leader completeness';
  readonly #logs = new Map<number, CommittedEntries>();
  /** The last index compared for each replica instance. */
  readonly #seen = new WeakMap<Replica, number>();
  readonly #leads = new WeakMap<Replica, number>();

  /** Returns the last entry seen committed in the group, or null. */
  last(group: number): { readonly index: number; readonly term: number } | null {
    const log = this.#logs.get(group);
    const last = (log?.terms.length ?? 1) - 1;
    return last === 0 ? null : { index: last, term: log!.terms[last]! };
  }

  /** Returns the term of the committed entry at this index, if any. */
  termAt(group: number, at: number): number | undefined {
    return this.#logs.get(group)?.terms[at];
  }

  check(state: ClusterState): string | null {
    for (const { node, group, replica } of state.changed) {
      const log = this.#log(group);
      const violation = this.#compare(log, replica) ?? this.#complete(log, replica);
      if (violation !== null) return `${node} ${groupName(group)}: ${violation}`;
    }
    return null;
  }

  #log(group: number): CommittedEntries {
    const log = this.#logs.get(group) ?? { terms: [0], checksums: [0], committedIn: [0] };
    this.#logs.set(group, log);
    return log;
  }

  #compare(log: CommittedEntries, replica: Replica): string | null {
    const commit = replica.commit;
    let at = this.#seen.get(replica) ?? 0;
    while (at < commit) {
      const entries = replica.entriesFrom(index(at + 1), 1 << 20);
      if (entries.length === 0) break;
      for (const entry of entries) {
        if (entry.index > commit) break;
        at = entry.index;
        const checksum = crc32c(entry.data);
        if (at >= log.terms.length) {
          log.terms[at] = entry.term;
          log.checksums[at] = checksum;
          log.committedIn[at] = replica.term;
        } else if (log.terms[at] !== undefined && (log.terms[at] !== entry.term || log.checksums[at] !== checksum)) {
          return `committed entry ${at} (term ${entry.term}) differs from another replica's (term ${log.terms[at]})`;
        }
      }
    }
    this.#seen.set(replica, Math.max(at, commit));
    return null;
  }

  #complete(log: CommittedEntries, replica: Replica): string | null {
    if (replica.role !== 'leader' || this.#leads.get(replica) === replica.term) return null;
    this.#leads.set(replica, replica.term);
    let known = log.terms.length - 1;
    while (known > 0 && log.committedIn[known]! >= replica.term) known--;
    if (known === 0 || log.terms[known] === undefined) return null;
    const last = index(known);
    if (replica.lastIndex < last)
      return `leads term ${replica.term} with a log up to ${replica.lastIndex}; ${last} is committed`;
    const term = replica.termAt(last);
    if (term !== null && term !== log.terms[last]) {
      return `leads term ${replica.term}, but its entry ${last} has term ${term}, not ${log.terms[last]}`;
    }
    return null;
  }
}
