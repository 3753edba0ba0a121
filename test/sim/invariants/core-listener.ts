/**
 * Rules of Raft that are judged by what a consensus core is told and what it answers. Most breaches of them do harm only where several
 * other things go wrong in the same moment: the breach itself comes about far more often.
 */
import { type ConfState, type Message, RaftCore, type Ready } from '../../../src/raft/core/index.js';
import { before, standIn, withStandIns } from '../common/spy.js';

/** A core is one life of one replica. */
export interface CoreListener {
  /** It is about to be asked for a ReadIndex. */
  asked?(core: RaftCore, context: number): void;
  /** It is about to be given this message. */
  heard?(core: RaftCore, message: Message): void;
  /** It has taken a change of members that was found due under the configuration of this index. */
  tookChange?(core: RaftCore, seenAt: number | null): void;
  said(core: RaftCore, ready: Ready): void;
}

export function overhearingCores<T>(listeners: readonly CoreListener[], run: () => Promise<T>): Promise<T> {
  // Bound once: looking them up in objects of a dozen classes, for each message, costs as much as most of them do.
  const hearers = listeners.flatMap((listener) => listener.heard?.bind(listener) ?? []);
  const readers = listeners.map((listener) => listener.said.bind(listener));
  return withStandIns(run, [
    before(RaftCore.prototype, 'readIndex', function (context) {
      for (const listener of listeners) listener.asked?.(this, context);
    }),
    standIn(
      RaftCore.prototype,
      'step',
      (step) =>
        function (this: RaftCore, message) {
          for (const heard of hearers) heard(this, message);
          return step.call(this, message);
        },
    ),
    standIn(
      RaftCore.prototype,
      'proposeConfChange',
      (propose) =>
        function (this: RaftCore, change, seenAt) {
          const result = propose.call(this, change, seenAt);
          if (result.ok) for (const listener of listeners) listener.tookChange?.(this, seenAt ?? null);
          return result;
        },
    ),
    standIn(
      RaftCore.prototype,
      'ready',
      (ready) =>
        function (this: RaftCore) {
          const output = ready.call(this);
          for (const said of readers) said(this, output);
          return output;
        },
    ),
  ]);
}

/** A majority of each half of a joint configuration (section 4.3). Not the product's own count: that is what is judged. */
export const isQuorum = ({ voters, outgoing }: ConfState, counts: (id: number) => boolean): boolean =>
  [voters, outgoing].every((half) => half.length === 0 || 2 * half.filter(({ id }) => counts(id)).length > half.length);
