/** Detects the changes of a replica's role and leader that its host must learn of. */
import type { RaftCore, ReplicaId, Role, Term } from '../core/index.ts';

interface RoleStatus {
  readonly role: Role;
  readonly term: Term;
  readonly leader: ReplicaId;
  /** The leader has committed an entry of its term. */
  readonly committed: boolean;
  readonly readyLeader: boolean;
}

/** True if the core has applied an entry of its current term, and thus everything committed earlier. */
export const hasAppliedInTerm = (core: RaftCore): boolean => core.termAt(core.appliedIndex) === core.term;

export class RoleTracker {
  #last: RoleStatus | null = null;

  /** Returns what has changed since the last call: the role, term or leader, or only a new leader's progress. */
  update(core: RaftCore): 'role' | 'progress' | null {
    const { role, term, leader } = core;
    const last = this.#last;
    const sameRole = last !== null && last.role === role && last.term === term && last.leader === leader;
    const committed = role === 'leader' && core.hasCommittedInTerm();
    const readyLeader = committed && hasAppliedInTerm(core);
    if (sameRole && last.committed === committed && last.readyLeader === readyLeader) return null;
    this.#last = { role, term, leader, committed, readyLeader };
    return sameRole ? 'progress' : 'role';
  }
}
