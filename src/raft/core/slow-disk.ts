/**
 * A leader whose own disk has become slow (F37). Its followers' disks commit what its own has not got yet, but it answers
 * only from what is durable here: clients wait for this disk although a quorum does not. So it goes, and tells the follower that has
 * most to campaign at once.
 *
 * Measured against what is committed, not by the clock alone: where all disks are slow, or full, nobody does better, and
 * a leader that stays can at least be read from. A disk that is as slow as the others may still be a whole write behind them, since
 * writes do not begin together: so it has twice the time that a quorum lately took for an entry.
 */
import type { CoreState } from './core-state.js';
import type { Leadership } from './leadership.js';
import { message } from './messages.js';
import { MessageType, NO_REPLICA } from './types.js';

/** Every tick. True: the leader has stepped down. */
export function tickOwnDisk(core: CoreState, lead: Leadership): boolean {
  const { log, options } = core;
  if (log.commit >= lead.paceMark) {
    lead.quorumTicks = lead.now - lead.paceMarkedAt;
    lead.paceMark = log.last;
    lead.paceMarkedAt = lead.now;
  }
  if (log.stable >= lead.diskMark) {
    lead.diskMark = log.commit;
    lead.diskMarkedAt = lead.now;
    return false;
  }
  if (lead.now - lead.diskMarkedAt < Math.max(options.electionTicks, 2 * lead.quorumTicks)) return false;
  const heir = bestPlaced(core, lead);
  if (heir !== NO_REPLICA) core.outbox.send(message(MessageType.TimeoutNow, core.id, heir, core.term));
  core.becomeFollower(core.term, NO_REPLICA);
  return true;
}

function bestPlaced(core: CoreState, lead: Leadership): number {
  let best = NO_REPLICA;
  let most: number = core.log.commit - 1;
  for (const { id } of core.conf.voters) {
    const member = lead.member(id);
    if (id === core.id || member === undefined || !member.recentActive || member.match <= most) continue;
    best = id;
    most = member.match;
  }
  return best;
}
