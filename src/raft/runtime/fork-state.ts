/** Turns a checkpoint into the first state and log of a forked group. */

import { asBuffer } from '../byte-reader.ts';
import { type GroupId, type HardState, index, NO_MEMBERS, type SnapshotMeta, term } from '../core/index.ts';
import type { Clock, EngineOp, Fork, RecoveredGroup, StateEngine, StateRows } from '../ports.ts';
import { nameOf } from '../sorted-rows.ts';
import { AppliedState, encodeMeta, META_KEY } from './apply/applied-state.ts';

/** Ends the name of an engine that began as a checkpoint. */
export const FORK_SUFFIX = '-fork';

/** An empty runtime row, written together with the fork's changes. */
const markerKey = (group: GroupId): Buffer => Buffer.from(`\0f${group}`);

/**
 * True if the engine is a checkpoint without the fork's changes. Corruption can revert an engine to a prefix of its
 * writes, and the source's state has an index that would pass for the new group's.
 */
export const holdsSourceState = (group: GroupId, engineName: string, engine: Pick<StateEngine, 'get'>): boolean =>
  engineName.endsWith(FORK_SUFFIX) && engine.get(markerKey(group)) === undefined;

const startOf = (fork: Fork): SnapshotMeta => ({
  index: index(fork.index),
  term: term(1),
  conf: { ...NO_MEMBERS, voters: fork.members },
});

/** Durably writes the fork's changes to `checkpoint`. */
export async function writeForkState(fork: Fork, checkpoint: StateEngine, clock: Clock): Promise<void> {
  // Replicas that began at different indexes would differ under the same log.
  const at = AppliedState.readMeta(checkpoint)?.index;
  if (at !== fork.index) throw new Error(`invariant: the checkpoint for entry ${fork.index} is at entry ${at}`);
  const ops = new Map<string, EngineOp>();
  const put = (key: Uint8Array, value: Uint8Array | null): void => void ops.set(nameOf(key), { key, value });
  const get: StateRows['get'] = (key) => {
    const op = ops.get(nameOf(key));
    if (op === undefined) return checkpoint.get(key);
    return op.value === null ? undefined : asBuffer(op.value);
  };
  const nextTurn = (): Promise<void> => new Promise((resolve) => clock.soon(resolve));
  await fork.prepare(checkpoint, { get, peek: get, put, delete: (key) => put(key, null) }, nextTurn);
  put(markerKey(fork.group), Buffer.alloc(0));
  put(META_KEY, encodeMeta(startOf(fork)));
  await checkpoint.write([...ops.values()]);
  await checkpoint.sync();
}

/** Returns the log that binds the group to `engine`. It keeps the vote that the replica may have cast while `blank`. */
export function forkedLog(fork: Fork, engine: string, blank: HardState): RecoveredGroup {
  const start = startOf(fork);
  return {
    group: fork.group,
    hardState: { term: term(Math.max(blank.term, start.term)), vote: blank.vote, commit: start.index },
    snapshot: { ...start, engine },
    compacted: start,
    entries: [],
    corruption: null,
  };
}
