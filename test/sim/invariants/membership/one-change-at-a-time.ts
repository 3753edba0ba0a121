/** A leader appends a change of members only when the one before is in force (dissertation, section 4.1; F21), and was known to who asked for it (F57). */
import { type Entry, EntryKind, index, type RaftCore, type Ready } from '../../../../src/raft/core/index.js';
import type { CoreListener } from '../core-listener.js';

const isChange = ({ kind }: Entry): boolean => kind === EntryKind.ConfChange;

export class OneChangeAtATime implements CoreListener {
  readonly #failed: (what: string) => void;

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  tookChange({ id, confIndex }: RaftCore, seenAt: number | null): void {
    if (seenAt !== null && seenAt !== confIndex)
      this.#failed(
        `one change at a time: leader ${id} has the members of entry ${confIndex}, and takes what was meant for those of ${seenAt}`,
      );
  }

  said(core: RaftCore, { entries }: Ready): void {
    if (core.role !== 'leader' || !entries.some(isChange)) return;
    const open = core.entriesFrom(index(core.appliedIndex + 1), Number.POSITIVE_INFINITY).filter(isChange);
    if (open.length > 1)
      this.#failed(
        `one change at a time: leader ${core.id} has changes of members at ${open.map((entry) => entry.index)}, none in force`,
      );
  }
}
