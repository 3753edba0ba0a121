/**
 * Lets invariants observe the input and output of every Raft core. Breaking a Raft rule is much easier to detect than
 * the damage it causes, which usually needs several other faults at once.
 */
import { type ConfState, type Message, RaftCore, type Ready } from '../../../src/raft/core/index.js';
import { before, standIn, withStandIns } from '../common/spy.js';

/** A restarted replica has a new core. */
export interface CoreListener {
  /** Called before the core handles a ReadIndex request. */
  asked?(core: RaftCore, context: number): void;
  /** Called before the core handles a message. */
  heard?(core: RaftCore, message: Message): void;
  /** Called when the core accepts a configuration change that was based on the configuration at index `seenAt`. */
  tookChange?(core: RaftCore, seenAt: number | null): void;
  said(core: RaftCore, ready: Ready): void;
}

export function overhearingCores<T>(listeners: readonly CoreListener[], run: () => Promise<T>): Promise<T> {
  // Bound once, because a megamorphic lookup per message costs as much as most listeners do.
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

/** True for a majority of both halves of a joint configuration. Deliberately independent of the code under test. */
export const isQuorum = ({ voters, outgoing }: ConfState, counts: (id: number) => boolean): boolean =>
  [voters, outgoing].every((half) => half.length === 0 || 2 * half.filter(({ id }) => counts(id)).length > half.length);
