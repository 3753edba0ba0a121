/**
 * An independent record of what a node's log has acknowledged as durable: hard state and entry terms per group. It
 * outlives the process, so recovery can be checked against it.
 */
import type { GroupId, LogWrite, RecoveredGroup } from '../../src/raft/index.ts';

/** The durable Raft state that a replica's peers may rely on. */
export interface PersistedState {
  readonly term: number;
  /** 0 if no vote was cast. */
  readonly vote: number;
  readonly last: number;
  readonly lastTerm: number;
}

interface DurableGroup {
  term: number;
  vote: number;
  /** Persisted commit index. */
  commit: number;
  /** Everything up to here is covered by a snapshot, or was compacted. */
  base: number;
  baseTerm: number;
  /** Terms of the entries that follow. */
  terms: number[];
}

export class DurableLog {
  readonly #groups = new Map<GroupId, DurableGroup>();
  /** Records of removed replicas. */
  readonly #former: { readonly id: GroupId; readonly group: DurableGroup }[] = [];
  readonly #pending = new Set<LogWrite>();
  /** These writes must not recreate their group, even if they are acknowledged after its removal. */
  readonly #submittedBeforeRemoval = new WeakSet<LogWrite>();
  /** Groups whose removal was requested, so their entries may disappear at any time. */
  readonly #removed = new Set<GroupId>();
  /** Removals not yet acknowledged. The value is true if the disk was full in the meantime. */
  readonly #removing = new Map<GroupId, boolean>();

  /** Records a write in flight. It may reach the disk without ever being acknowledged. */
  submitted(write: LogWrite): void {
    this.#pending.add(write);
  }

  acknowledged(write: LogWrite): void {
    const { group: id, hardState, snapshot, entries } = write;
    this.#pending.delete(write);
    let group = this.#groups.get(id);
    if (snapshot !== null || group === undefined) {
      const persisted = { term: group?.term ?? 0, vote: group?.vote ?? 0, commit: group?.commit ?? 0 };
      if (!this.#submittedBeforeRemoval.has(write) && this.#removed.delete(id)) this.#retire(id);
      const base = snapshot?.index ?? (entries[0]?.index ?? 1) - 1;
      group = { ...persisted, base, baseTerm: snapshot?.term ?? 0, terms: [] };
      this.#groups.set(id, group);
    }
    if (hardState !== null) {
      group.term = hardState.term;
      group.vote = hardState.vote;
      group.commit = hardState.commit;
    }
    const first = entries[0];
    if (first === undefined) return;
    const kept = Math.max(0, first.index - 1 - group.base);
    if (kept < group.terms.length) group.terms.length = kept;
    for (const entry of entries) group.terms.push(entry.term);
  }

  removed(group: GroupId): void {
    this.#removed.add(group);
    this.#removing.set(group, this.isRemovingOnFullDisk(group));
    for (const write of this.#pending) if (write.group === group) this.#submittedBeforeRemoval.add(write);
  }

  removalAcknowledged(group: GroupId): void {
    this.#removing.delete(group);
  }

  /** Records that the disk is full, which blocks pending removals. */
  full(): void {
    for (const group of this.#removing.keys()) this.#removing.set(group, true);
  }

  /** On a full disk the state is deleted first to free space, so recovery may find a log without a state. */
  isRemovingOnFullDisk(group: GroupId): boolean {
    return this.#removing.get(group) === true;
  }

  /** Keeps the record of a removed replica, because its entries counted towards earlier commits. */
  #retire(id: GroupId): void {
    const group = this.#groups.get(id);
    if (group !== undefined) this.#former.push({ id, group });
    this.#groups.delete(id);
  }

  /** Describes an acknowledged entry that is missing from the recovered log, or returns null. */
  missingIn(recovered: ReadonlyMap<GroupId, RecoveredGroup>): string | null {
    return this.#losses(recovered).values().next().value ?? null;
  }

  /** Describes the loss of each group that has lost an entry. */
  #losses(recovered: ReadonlyMap<GroupId, RecoveredGroup>): ReadonlyMap<GroupId, string> {
    const losses = new Map<GroupId, string>();
    for (const id of this.#groups.keys()) {
      const lost = this.#lost(id, recovered.get(id));
      if (lost !== null) losses.set(id, lost);
    }
    return losses;
  }

  /**
   * Adopts the recovered log as the durable state, since unacknowledged writes may have survived too. Returns a
   * description of a lost entry, or null. A group that lost entries keeps its old record, because earlier commits
   * rightly relied on it.
   */
  reopened(recovered: ReadonlyMap<GroupId, RecoveredGroup>): string | null {
    const losses = this.#losses(recovered);
    for (const id of new Set([...this.#groups.keys(), ...recovered.keys()])) {
      const found = recovered.get(id);
      if (found === undefined) this.#removing.delete(id);
      if (losses.has(id)) continue;
      if (found === undefined) this.#retire(id);
      else this.#groups.set(id, asDurable(found));
    }
    this.#pending.clear();
    return losses.values().next().value ?? null;
  }

  #lost(id: GroupId, found: RecoveredGroup | undefined): string | null {
    const group = this.#groups.get(id);
    const term = group?.terms.at(-1);
    if (group === undefined || term === undefined || this.#removed.has(id)) return null;
    const last = group.base + group.terms.length;
    if (found !== undefined && found.compacted.index >= last) return null;
    const entry = found?.entries[last - found.compacted.index - 1];
    if (entry?.term === term || this.#replaced(id, last)) return null;
    const now = entry === undefined ? 'none' : `one of term ${entry.term}`;
    return `entry ${last} of group ${id}, of term ${term}, was durable; now there is ${now}`;
  }

  /** True if an unacknowledged write may have overwritten the entry. */
  #replaced(id: GroupId, at: number): boolean {
    return [...this.#pending].some(
      ({ group, snapshot, entries }) => group === id && (snapshot !== null || (entries[0]?.index ?? at + 1) <= at),
    );
  }

  /** Returns the durable state of every group that was not removed. */
  persisted(): ReadonlyMap<GroupId, PersistedState> {
    const persisted = new Map<GroupId, PersistedState>();
    for (const [id, { term, vote, base, baseTerm, terms }] of this.#groups) {
      if (!this.#removed.has(id))
        persisted.set(id, { term, vote, last: base + terms.length, lastTerm: terms.at(-1) ?? baseTerm });
    }
    return persisted;
  }

  /** True if the persisted commit index or a snapshot covers the entry. */
  hasCommitted(id: GroupId, index: number): boolean {
    const group = this.#groups.get(id);
    return group !== undefined && Math.max(group.commit, group.base) >= index;
  }

  holds(id: GroupId, index: number, term: number): boolean {
    const has = ({ base, terms }: DurableGroup): boolean => index <= base || terms[index - base - 1] === term;
    const now = this.#groups.get(id);
    return (now !== undefined && has(now)) || this.#former.some((one) => one.id === id && has(one.group));
  }
}

function asDurable({ hardState, compacted, entries }: RecoveredGroup): DurableGroup {
  const { term, vote, commit } = hardState;
  return {
    term,
    vote,
    commit,
    base: compacted.index,
    baseTerm: compacted.term,
    terms: entries.map((entry) => entry.term),
  };
}
