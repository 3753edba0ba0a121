/**
 * Leadership transfer (section 3.10). The leader rejects proposals, waits for the target to catch up, then sends
 * TimeoutNow. The target wins an ordinary election, so a transfer cannot violate safety, even if TimeoutNow arrives
 * late.
 */

import type { CoreState } from '../core-state.ts';
import { MessageType } from '../messages.ts';
import { NO_REPLICA, type ReplicaId, type TransferResult } from '../types.ts';
import type { Leadership } from './leadership.ts';

export function transferLeader(core: CoreState, to: ReplicaId): TransferResult {
  const lead = core.leading;
  if (lead === null) return { ok: false, reason: 'not_leader' };
  if (to === core.id) return { ok: false, reason: 'already_leader' };
  const target = lead.member(to);
  if (target === undefined) return { ok: false, reason: 'unknown_member' };
  const { voters, learnersNext } = core.conf;
  if (target.learner || learnersNext.some((member) => member.id === to)) return { ok: false, reason: 'learner' };
  if (!voters.some((member) => member.id === to)) return { ok: false, reason: 'unknown_member' };
  if (lead.transferTo !== NO_REPLICA) return lead.transferTo === to ? { ok: true } : { ok: false, reason: 'busy' };
  lead.transferTo = to;
  lead.transferElapsed = 0;
  lead.timeoutNowSent = false;
  maybeSendTimeoutNow(core);
  return { ok: true };
}

/**
 * Sends TimeoutNow once the target holds the whole log. With a shorter log, the target could fail the election
 * restriction. Its higher term would still depose this leader, and leave the group without one.
 */
export function maybeSendTimeoutNow(core: CoreState): void {
  const lead = core.leading;
  if (lead === null || lead.transferTo === NO_REPLICA || lead.timeoutNowSent) return;
  if (lead.member(lead.transferTo)?.match !== core.log.last) return;
  lead.timeoutNowSent = true;
  core.outbox.send({ type: MessageType.TimeoutNow, from: core.id, to: lead.transferTo, term: core.term });
}

/**
 * Aborts a transfer after one election timeout (section 3.10), or a target that has crashed would block proposals
 * forever. Returns true if the transfer has just been aborted.
 */
export function tickTransfer(core: CoreState, lead: Leadership): boolean {
  if (lead.transferTo === NO_REPLICA) return false;
  lead.transferElapsed++;
  if (lead.transferElapsed < core.options.electionTicks) return false;
  lead.transferTo = NO_REPLICA;
  return true;
}
