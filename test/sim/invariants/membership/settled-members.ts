/**
 * A change of members is over when a majority of the new ones know for good that they are the members (F18): those that
 * restart may be back under the configuration before, and have to ask for votes whoever counted in that. Who has left is needed until then;
 * and where two have become three, so is each of the two.
 */
import type { ConfState, Replica } from '../../../../src/raft/index.js';
import { type ClusterState, type Invariant, isWhole, nameOf } from '../invariant.js';

/** A node's disk says, or said until it was lost, that this entry of the group was committed. */
export type Knows = (node: string, group: number, index: number) => boolean;

interface Configuration {
  /** By the earliest word of it: after a restart a replica names a later entry for the configuration that it has. */
  readonly since: number;
  readonly voters: ConfState['voters'];
}

export class SettledMembers implements Invariant {
  readonly name = 'a group needs none of those that were its members only before';
  readonly #knows: Knows;
  readonly #newest = new Map<number, Configuration>();
  /** Groups whose latest change no leader has called settled yet. */
  readonly #unproven = new Set<number>();
  readonly #seen = new WeakMap<Replica, number>();

  constructor(knows: Knows) {
    this.#knows = knows;
  }

  /** A leader's word that it is over is judged here; whoever lets members go asks for `missing`. */
  check({ changed }: ClusterState): string | null {
    for (const { node, group, replica } of changed) {
      this.#note(group, replica);
      if (!this.#unproven.has(group) || !replica.confSettled || replica.conf.outgoing.length > 0) continue;
      if (replica.confIndex < this.#newest.get(group)!.since) continue;
      this.#unproven.delete(group);
      const missing = this.missing(group);
      if (missing !== null) return `${node} calls a change settled: ${missing}`;
    }
    return null;
  }

  #note(group: number, replica: Replica): void {
    const { conf, confIndex: since } = replica;
    if (this.#seen.get(replica) === since || !isWhole(replica)) return;
    this.#seen.set(replica, since);
    const known = this.#newest.get(group);
    if (conf.outgoing.length > 0 || (known !== undefined && known.since >= since)) return;
    if (known !== undefined && JSON.stringify(known.voters) === JSON.stringify(conf.voters)) return;
    this.#newest.set(group, { since, voters: conf.voters });
    if (known !== undefined) this.#unproven.add(group);
  }

  /** What is missing until the group can do with any majority of its members; null: nothing. */
  missing(group: number): string | null {
    const { since, voters } = this.#newest.get(group) ?? { since: 0, voters: [] };
    const know = voters.filter(({ node }) => this.#knows(node, group, since));
    if (2 * know.length > voters.length) return null;
    const names = JSON.stringify(voters);
    return `of the members of ${nameOf(group)}, ${names}, only ${know.map(({ node }) => node)} know for good that they are, since entry ${since}`;
  }
}
