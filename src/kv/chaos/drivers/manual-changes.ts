/**
 * Adds, replaces and removes shard members through the admin API and tracks each change. Never goes below the
 * replication factor.
 */

import type { SeededRandom } from '../../../seeded-random.ts';
import type { MembersView } from '../../client/index.ts';
import type { FaultSpan } from '../monitor/journal.ts';
import { type AdminContext, callRandomNode } from './admin-context.ts';

/** Prefix of `waits_for` during a manual change. */
const MANUAL_CAUSE = 'requested by an operator';

export interface Change {
  readonly add: readonly string[];
  readonly remove: readonly string[];
}

interface OpenChange extends Change {
  readonly shard: string;
  readonly what: string;
  readonly span: FaultSpan;
}

export interface ChangeBounds {
  /** Nodes that may get a replica. */
  readonly eligible: readonly string[];
  /** Replication factor. */
  readonly replicas: number;
  /** Node to add in preference to others. */
  readonly preferred: string | null;
}

export class ManualChanges {
  readonly #ports: AdminContext;
  /** By shard. */
  readonly #pending = new Map<string, OpenChange>();

  constructor(ports: AdminContext) {
    this.#ports = ports;
  }

  /** Descriptions of unfinished changes. */
  get pending(): readonly string[] {
    return [...this.#pending.values()].map(({ what }) => what);
  }

  /** Starts a change on a random shard that has none pending. */
  async begin(random: SeededRandom, bounds: ChangeBounds): Promise<void> {
    const shards = (this.#ports.monitor.view?.shards ?? []).filter(({ id }) => !this.#pending.has(id));
    if (shards.length === 0) return;
    const shard = random.pick(shards).id;
    const members = await this.#settledMembers(random, shard);
    const change = members === null ? null : drawChange(members, bounds, random);
    if (change !== null) await this.#submit(random, shard, change);
  }

  /** Unblocks a drain by removing `node` from shards with more members than there will be nodes. */
  async unblockDrain(random: SeededRandom, node: string, nodeCount: number): Promise<void> {
    for (const { id: shard, members } of this.#ports.monitor.view?.shards ?? []) {
      if (this.#pending.has(shard) || !members.some((member) => member.node === node)) continue;
      const settled = await this.#settledMembers(random, shard);
      if (settled?.includes(node) === true && settled.length > nodeCount)
        await this.#submit(random, shard, { add: [], remove: [node] });
    }
  }

  /** Null if the request fails or a change is pending. */
  async #settledMembers(random: SeededRandom, shard: string): Promise<readonly string[] | null> {
    const path = `/v1/admin/shards/${shard}/members`;
    const seen = await callRandomNode<MembersView>(this.#ports, random, { method: 'GET', path });
    return seen.kind === 'ok' && seen.value.waits_for === null ? seen.value.members : null;
  }

  async #submit(random: SeededRandom, shard: string, change: Change): Promise<void> {
    const { journal } = this.#ports;
    const description = `${shard}: ${describe(change)}`;
    const path = `/v1/admin/shards/${shard}/members`;
    const outcome = await callRandomNode<MembersView>(this.#ports, random, { method: 'POST', path, body: change });
    if (outcome.kind === 'rejected') {
      journal.noteSilently(`membership change rejected: ${description}: ${outcome.reason}`);
      return;
    }
    const what = outcome.kind === 'ok' ? description : `${description} (outcome unknown: ${outcome.reason})`;
    this.#pending.set(shard, { ...change, shard, what, span: journal.begin('members:change', what, 'members') });
  }

  /** Polls each pending change once. */
  async poll(random: SeededRandom): Promise<void> {
    for (const change of [...this.#pending.values()]) {
      const path = `/v1/admin/shards/${change.shard}/members`;
      const seen = await callRandomNode<MembersView>(this.#ports, random, { method: 'GET', path });
      const removed = seen.kind === 'rejected' && seen.code === 'not_found';
      const ended = seen.kind === 'ok' ? changeResult(change, seen.value) : removed ? 'the shard is gone' : null;
      if (ended === null) continue;
      this.#pending.delete(change.shard);
      this.#ports.journal.end(change.span, ended);
    }
  }
}

const describe = ({ add, remove }: Change): string =>
  [...add.map((node) => `${node} in`), ...remove.map((node) => `${node} out`)].join(', ');

/** Describes the result, or returns null while the change is pending. */
function changeResult({ add, remove }: Change, { members, waits_for }: MembersView): string | null {
  if (waits_for?.startsWith(MANUAL_CAUSE) === true) return null;
  const done = add.every((node) => members.includes(node)) && !remove.some((node) => members.includes(node));
  return done ? 'done' : `not applied: members are ${members.join(', ')}`;
}

/** Picks a random valid change; null if there is none. */
function drawChange(members: readonly string[], bounds: ChangeBounds, random: SeededRandom): Change | null {
  const { eligible, replicas, preferred } = bounds;
  const others = eligible.filter((node) => !members.includes(node));
  const kinds: ('add' | 'replace' | 'remove')[] = [];
  if (others.length > 0) kinds.push('replace', 'replace');
  if (others.length > 0 && members.length <= replicas) kinds.push('add');
  if (members.length > replicas) kinds.push('remove');
  if (kinds.length === 0) return null;
  const kind = random.pick(kinds);
  const target = preferred !== null && others.includes(preferred) ? preferred : null;
  return {
    add: kind === 'remove' ? [] : [target ?? random.pick(others)],
    remove: kind === 'add' ? [] : [random.pick(members)],
  };
}
