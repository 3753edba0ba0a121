/**
 * Checks that a membership change is reported as settled only once a majority of the new members has persisted its
 * commit. Until then, restarted replicas may fall back to the old configuration and need its voters.
 */
import type { ConfState, Replica } from '../../../../src/raft/index.ts';
import { type ClusterState, groupName, hasUsableState, type Invariant } from '../invariant.ts';

/** True if the node has persisted that the entry is committed. */
export type HasCommitted = (node: string, group: number, index: number) => boolean;

interface Configuration {
  /** The lowest index reported for this configuration. A restarted replica reports a later one. */
  readonly since: number;
  readonly voters: ConfState['voters'];
}

export class SettledMembers implements Invariant {
  readonly name = 'settled membership';
  readonly #hasCommitted: HasCommitted;
  readonly #newest = new Map<number, Configuration>();
  /** Groups whose latest change no leader has reported as settled yet. */
  readonly #unproven = new Set<number>();
  readonly #seen = new WeakMap<Replica, number>();

  constructor(hasCommitted: HasCommitted) {
    this.#hasCommitted = hasCommitted;
  }

  check({ changed }: ClusterState): string | null {
    for (const { node, group, replica } of changed) {
      this.#record(group, replica);
      if (!this.#unproven.has(group) || !replica.confSettled || replica.conf.outgoing.length > 0) continue;
      if (replica.confIndex < this.#newest.get(group)!.since) continue;
      this.#unproven.delete(group);
      const missing = this.missing(group);
      if (missing !== null) return `${node} reports a change as settled: ${missing}`;
    }
    return null;
  }

  #record(group: number, replica: Replica): void {
    const { conf, confIndex: since } = replica;
    if (this.#seen.get(replica) === since || !hasUsableState(replica)) return;
    this.#seen.set(replica, since);
    const known = this.#newest.get(group);
    if (conf.outgoing.length > 0 || (known !== undefined && known.since >= since)) return;
    if (known !== undefined && JSON.stringify(known.voters) === JSON.stringify(conf.voters)) return;
    this.#newest.set(group, { since, voters: conf.voters });
    if (known !== undefined) this.#unproven.add(group);
  }

  /** Explains why the group's latest configuration is not settled, or returns null. */
  missing(group: number): string | null {
    const { since, voters } = this.#newest.get(group) ?? { since: 0, voters: [] };
    const persisted = voters.filter(({ node }) => this.#hasCommitted(node, group, since));
    if (2 * persisted.length > voters.length) return null;
    const names = JSON.stringify(voters);
    return `of ${groupName(group)} ${names}, only ${persisted.map(({ node }) => node)} persisted commit ${since}`;
  }
}
