/**
 * Lets invariants observe the input and output of every Raft core. Breaking a Raft rule is much easier to detect than
 * the damage it causes, which usually needs several other faults at once.
 */
import { type ConfState, type Message, RaftCore, type Ready } from '../../../src/raft/core/index.ts';
import { beforeCall, spyOn, withSpies } from '../common/spy.ts';

/** A restarted replica has a new core. */
export interface CoreListener {
  /** Called before the core handles a ReadIndex request. */
  onRead?(core: RaftCore, context: number): void;
  /** Called before the core handles a message. */
  onMessage?(core: RaftCore, message: Message): void;
  /** Called when the core accepts a configuration change that was based on the configuration at index `seenAt`. */
  onConfChange?(core: RaftCore, seenAt: number | null): void;
  onReady(core: RaftCore, ready: Ready): void;
}

export function withCoreListeners<T>(listeners: readonly CoreListener[], run: () => Promise<T>): Promise<T> {
  // Bound once, because a megamorphic lookup per message costs as much as most listeners do.
  const messageListeners = listeners.flatMap((listener) => listener.onMessage?.bind(listener) ?? []);
  const readyListeners = listeners.map((listener) => listener.onReady.bind(listener));
  return withSpies(run, [
    beforeCall(RaftCore.prototype, 'readIndex', function (context) {
      for (const listener of listeners) listener.onRead?.(this, context);
    }),
    spyOn(
      RaftCore.prototype,
      'step',
      (step) =>
        function (this: RaftCore, message) {
          for (const onMessage of messageListeners) onMessage(this, message);
          return step.call(this, message);
        },
    ),
    spyOn(
      RaftCore.prototype,
      'proposeConfChange',
      (propose) =>
        function (this: RaftCore, change, seenAt) {
          const result = propose.call(this, change, seenAt);
          if (result.ok) for (const listener of listeners) listener.onConfChange?.(this, seenAt ?? null);
          return result;
        },
    ),
    spyOn(
      RaftCore.prototype,
      'ready',
      (ready) =>
        function (this: RaftCore) {
          const output = ready.call(this);
          for (const onReady of readyListeners) onReady(this, output);
          return output;
        },
    ),
  ]);
}

/** True for a majority of both halves of a joint configuration. Deliberately independent of the code under test. */
export const isQuorum = ({ voters, outgoing }: ConfState, counts: (id: number) => boolean): boolean =>
  [voters, outgoing].every((half) => half.length === 0 || 2 * half.filter(({ id }) => counts(id)).length > half.length);
