/**
 * Checks that a leader appends a configuration change only after the previous one is applied (Raft dissertation,
 * section 4.1), and only if the request was based on the current configuration.
 */
import { type Entry, EntryKind, index, type RaftCore, type Ready } from '../../../../src/raft/core/index.ts';
import type { CoreListener } from '../core-listener.ts';

const isChange = ({ kind }: Entry): boolean => kind === EntryKind.ConfChange;

export class OneChangeAtATime implements CoreListener {
  readonly #failed: (what: string) => void;

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  onConfChange({ id, confIndex }: RaftCore, seenAt: number | null): void {
    if (seenAt !== null && seenAt !== confIndex)
      this.#failed(
        `one change at a time: leader ${id} at configuration ${confIndex} accepted a change based on ${seenAt}`,
      );
  }

  onReady(core: RaftCore, { entries }: Ready): void {
    if (core.role !== 'leader' || !entries.some(isChange)) return;
    const open = core.entriesFrom(index(core.appliedIndex + 1), Number.POSITIVE_INFINITY).filter(isChange);
    if (open.length > 1)
      this.#failed(
        `one change at a time: leader ${core.id} has unapplied changes at ${open.map((entry) => entry.index)}`,
      );
  }
}
