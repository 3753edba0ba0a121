/**
 * A model of one group: its intended members and the history that replicas and clients have observed. Reports any
 * observation that contradicts an earlier one.
 */
import type { GroupId, Replica, ReplicaId } from '../../../src/raft/index.ts';
import type { MemberChange, ShardMember } from '../../../src/shardctrl/index.ts';
import type { Applied } from './chain-machine.ts';

type Change = Pick<MemberChange, 'before' | 'target' | 'abandoned'>;

export class GroupModel {
  readonly id: GroupId;
  readonly #fail: (what: string) => void;
  members: readonly ShardMember[];
  /** True while `members` are the initial members. */
  hasInitialMembers = true;
  change: Change | null = null;
  retired = false;
  /** Commands by index, as first applied by any replica. */
  readonly #applied = new Map<number, { readonly text: string; readonly chain: number }>();
  readonly #indexOf = new Map<string, number>();
  readonly #rejected = new Set<string>();
  readonly #leaders = new Map<number, ReplicaId>();
  /** The highest index acknowledged to a client. */
  acknowledged = 0;

  constructor(id: GroupId, members: readonly ShardMember[], fail: (what: string) => void) {
    this.id = id;
    this.members = members;
    this.#fail = (what) => fail(`group ${id}: ${what.replaceAll(/x{9,}/g, 'x…')}`);
  }

  /** The members that should host a replica. */
  get hosting(): readonly ShardMember[] {
    if (this.retired) return [];
    const joining = this.change?.abandoned ?? this.change?.target ?? [];
    return [...new Set([...joining, ...this.members])];
  }

  changed(members: readonly ShardMember[]): void {
    this.change = null;
    if (members === this.members) return;
    this.members = members;
    this.hasInitialMembers = false;
  }

  applied(text: string, { index, chain }: Applied): void {
    const known = this.#applied.get(index);
    if (known !== undefined) {
      if (known.text !== text || known.chain !== chain) this.#fail(`${index} was ${known.text}, and is ${text}`);
      return;
    }
    if (this.#indexOf.has(text)) this.#fail(`${text} is applied at ${this.#indexOf.get(text)} and ${index}`);
    if (this.#rejected.has(text)) this.#fail(`${text} is applied at ${index}, and was rejected`);
    this.#applied.set(index, { text, chain });
    this.#indexOf.set(text, index);
  }

  acknowledge(text: string, index: number, chain: number): void {
    const known = this.#applied.get(index);
    if (known?.text !== text || known.chain !== chain) this.#fail(`${text} was acknowledged, ${known?.text} applied`);
    this.acknowledged = Math.max(this.acknowledged, index);
  }

  reject(text: string): void {
    if (this.#indexOf.has(text)) this.#fail(`${text} was rejected, and is applied`);
    this.#rejected.add(text);
  }

  /** Election safety. */
  checkLeader({ isLeader, id, term }: Replica): void {
    if (!isLeader) return;
    const known = this.#leaders.get(term) ?? id;
    if (known !== id) this.#fail(`term ${term} has two leaders: ${known} and ${id}`);
    this.#leaders.set(term, id);
  }
}
