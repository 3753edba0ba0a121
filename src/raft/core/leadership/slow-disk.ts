/**
 * Makes a leader step down when its disk is much slower than the quorum's. Entries are applied only once they are
 * locally durable, so such a leader delays every client. This rule is ours, and safety does not depend on it.
 *
 * The leader compares its durable index with the commit index, not with a fixed time, because stepping down does not
 * help if all disks are slow or full. A disk that is as slow as the others can still lag by a whole write, so the
 * allowed lag is twice the time that the quorum takes to commit, and at least an election timeout.
 */

import type { CoreState } from '../core-state.ts';
import { MessageType } from '../messages.ts';
import { NO_REPLICA } from '../types.ts';
import type { Leadership } from './leadership.ts';

/** Called on every tick. Returns true if the leader stepped down. */
export function checkSlowDisk(core: CoreState, lead: Leadership): boolean {
  const { log, options } = core;
  // Measure how long the quorum takes to commit: note the last index, and wait for the commit index to reach it.
  if (log.commit >= lead.latencyMark) {
    lead.quorumTicks = lead.now - lead.latencyMarkedAt;
    lead.latencyMark = log.last;
    lead.latencyMarkedAt = lead.now;
  }
  // Measure the local disk in the same way: note the commit index, and wait for the durable index to reach it.
  if (log.stable >= lead.diskMark) {
    lead.diskMark = log.commit;
    lead.diskMarkedAt = lead.now;
    return false;
  }
  // If all disks have just become slow, `lead.quorumTicks` still dates from when they were fast. The measurement in
  // progress is used too, but only up to `diskMarkedAt`: since then, the quorum may have been waiting for this disk.
  const quorumTicks = Math.max(lead.quorumTicks, lead.diskMarkedAt - lead.latencyMarkedAt);
  if (lead.now - lead.diskMarkedAt < Math.max(options.electionTicks, 2 * quorumTicks)) return false;
  const successor = mostUpToDateVoter(core, lead);
  if (successor !== NO_REPLICA)
    core.outbox.send({ type: MessageType.TimeoutNow, from: core.id, to: successor, term: core.term });
  core.becomeFollower(core.term, NO_REPLICA);
  return true;
}

function mostUpToDateVoter(core: CoreState, lead: Leadership): number {
  let best = NO_REPLICA;
  let bestMatch: number = core.log.commit - 1;
  for (const { id } of core.conf.voters) {
    const member = lead.member(id);
    if (id === core.id || member === undefined || !member.recentActive || member.match <= bestMatch) continue;
    best = id;
    bestMatch = member.match;
  }
  return best;
}
