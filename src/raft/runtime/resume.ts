/** Rebuilds a replica's core from its recovered log and engine, and checks that the two are consistent. */

import { index, RaftCore, type ReplicaId, term } from '../core/index.ts';
import type { RecoveredGroup, StateEngine } from '../ports.ts';
import { type AppliedMeta, AppliedState } from './apply/applied-state.ts';
import { ReplicaCorruptError } from './context/corruption.ts';
import { type ReplicaEnvironment, TICKS_PER_HEARTBEAT } from './context/environment.ts';
import { isForcedFrom } from './forced-log.ts';
import { holdsSourceState } from './fork-state.ts';

/**
 * Returns the engine's applied position, from which applying resumes. Entries are applied only when they are durable,
 * and compacted only when their effects are, so the log must cover that position. If it does not, the log or the engine
 * has lost synced data, and the replica must not rejoin under its id (dissertation section 3.8). Throws
 * `ReplicaCorruptError` in that case.
 */
export function recoverMeta(engine: StateEngine, recovered: RecoveredGroup): AppliedMeta {
  if (holdsSourceState(recovered.group, recovered.snapshot.engine, engine))
    throw new ReplicaCorruptError('the state has reverted to that of the group it was forked from');
  const meta = AppliedState.readMeta(engine) ?? { index: index(0), term: term(0), conf: recovered.snapshot.conf };
  if (isForcedFrom(recovered, meta.index)) return { ...recovered.compacted, conf: recovered.snapshot.conf };
  const last = recovered.entries.at(-1)?.index ?? recovered.compacted.index;
  if (meta.index > last || meta.index < recovered.compacted.index) {
    throw new ReplicaCorruptError(
      `the state is at index ${meta.index}, but the log holds ${recovered.compacted.index + 1} to ${last}`,
    );
  }
  const logTerm = (recovered.entries[meta.index - recovered.compacted.index - 1] ?? recovered.compacted).term;
  if (logTerm !== meta.term)
    throw new ReplicaCorruptError(`entry ${meta.index} has term ${meta.term} in the state, but ${logTerm} in the log`);
  return meta;
}

export function recoverCore(
  id: ReplicaId,
  recovered: RecoveredGroup,
  applied: AppliedMeta,
  { settings, random }: ReplicaEnvironment,
): RaftCore {
  return new RaftCore({
    id,
    electionTicks: Math.round((settings.electionTimeoutMs / settings.heartbeatMs) * TICKS_PER_HEARTBEAT),
    heartbeatTicks: TICKS_PER_HEARTBEAT,
    random: () => random.next(),
    maxInflightMessages: settings.maxInflightMessages,
    maxInflightBytes: settings.maxInflightBytes,
    maxMessageBytes: settings.maxMessageBytes,
    maxUncommittedBytes: settings.maxUncommittedBytes,
    hardState: recovered.hardState,
    compacted: recovered.compacted,
    entries: recovered.entries,
    applied: applied.index,
    conf: applied.conf,
  });
}
