/**
 * Follows two-phase commit through the logs of all shards. Checks that the locks of keys and ranges exclude other
 * writes and a freeze, that all of them are held at the decision, and that every participant applies that decision
 * before it is forgotten.
 */
import { slotOfRange } from '../../../../src/kv/api/data/key-range.ts';
import type { KeyRange } from '../../../../src/kv/api/data/keys.ts';
import { entryKey, logOf } from '../../../../src/kv/api/data/log-keys.ts';
import {
  type Decision,
  isWrite,
  isWriteResult,
  type KvCommand,
  type KvResult,
  type TxnPart,
  txnName,
} from '../../../../src/kv/storage/store/index.ts';
import { containsSlot, type SlotRanges, slotOfKey } from '../../../../src/shardctrl/index.ts';
import type { CommandInvariant } from '../migration/command-checker.ts';

interface PreparedPart {
  readonly txn: string;
  readonly group: number;
  readonly index: number;
  readonly keys: readonly Buffer[];
  readonly ranges: readonly KeyRange[];
  /** Set once a decision has counted this prepare. */
  decision?: Decision;
}

const keysOf = ({ compare, success, failure }: TxnPart): Buffer[] =>
  [...compare, ...success, ...failure].map(({ key }) => Buffer.from(key));

const hasKeyIn = (ranges: readonly KeyRange[], keys: readonly Uint8Array[]): boolean =>
  ranges.some(({ start, end }) =>
    keys.some((key) => start.compare(key) <= 0 && (end === null || end.compare(key) > 0)),
  );

function mayHaveKeysIn(slots: SlotRanges, range: KeyRange): boolean {
  const slot = slotOfRange(range);
  return slot === null || containsSlot(slots, slot);
}

export class AtomicCommit implements CommandInvariant {
  readonly #hasNoSlots: (group: number) => boolean;
  #parts: PreparedPart[] = [];
  readonly #frozen = new Set<string>();
  /** Transactions that have begun, and that no shard has committed or aborted. */
  readonly #pending = new Set<string>();

  constructor(hasNoSlots: (group: number) => boolean) {
    this.#hasNoSlots = hasNoSlots;
  }

  applied(command: KvCommand, result: KvResult, group: number): string | null {
    const violation = this.#check(command, result, group);
    return violation === null ? null : `atomic commit: ${violation}`;
  }

  #check(command: KvCommand, result: KvResult, group: number): string | null {
    if (isWrite(command)) {
      if (!isWriteResult(result)) return null;
      // With an idempotency key, the entry may have been appended before its range was locked.
      const isNewEntry = result.kind === 'appended' && command.idempotency === null;
      const keys = isNewEntry ? [command.key, entryKey(command.key, result.position)] : [command.key];
      // A copied entry can raise its counter.
      if (command.kind === 'copy' && result.kind === 'stored' && command.idempotency === null)
        if (!command.stamp.isCounter && !command.isMirrored) keys.push(logOf(Buffer.from(command.key))!);
      return this.#conflict(keys, 'written') ?? this.#rangeConflict(group, keys, [], 'written');
    }
    switch (command.kind) {
      case 'txn':
        return result.kind === 'committed' && result.succeeded ? this.#singleEntry(command.part, group) : null;
      case 'freeze':
        return this.#freeze(command, result, group);
      case 'txn_begin':
        if (result.kind !== 'begun') return null;
        this.#pending.add(txnName(result.id));
        return result.vote && this.#lock(txnName(result.id), group, result.vote.index, [command.part]);
      case 'txn_prepare':
        return result.kind === 'voted' ? this.#lock(txnName(command.id), group, result.index, [command.part]) : null;
      case 'txn_lock': {
        if (result.kind !== 'verdicts') return null;
        // The command of a repeat may lack members that the first entry admitted, but a repeat is not checked further.
        const admitted = command.parts.flatMap((part, i) =>
          part && result.verdicts[i]!.kind === 'admitted' ? part : [],
        );
        return admitted.length === 0 ? null : this.#lock(txnName(command.id), group, result.vote!.index, admitted);
      }
      case 'txn_commit':
        return result.kind === 'decided' ? this.#commit(command, result, group) : null;
      case 'txn_decide':
        if (result.kind === 'resolved' && result.decision)
          return this.#decide(txnName(command.id), group, result.decision);
        return this.#finish(txnName(command.id), group, null);
      case 'txn_resolve':
        return this.#finish(txnName(command.id), group, null);
      case 'txn_finish':
        return this.#finish(txnName(command.id), group, command.commit);
      case 'txn_forget':
        return this.#forget(command.ids.map(txnName));
      default:
        return null;
    }
  }

  #find(txn: string, group: number): PreparedPart | undefined {
    return this.#parts.find((part) => part.txn === txn && part.group === group);
  }

  #conflict(keys: readonly Uint8Array[], action: string, by?: string): string | null {
    const holder = this.#parts.find(
      (part) => part.txn !== by && part.keys.some((held) => keys.some((key) => held.equals(key))),
    );
    return holder === undefined ? null : `a key was ${action} while ${holder.txn} held it`;
  }

  /** A range is locked on each shard separately, so its lock applies only to the keys of that shard. */
  #rangeConflict(
    group: number,
    keys: readonly Uint8Array[],
    ranges: readonly KeyRange[],
    action: string,
  ): string | null {
    for (const part of this.#parts) {
      if (part.group !== group) continue;
      if (hasKeyIn(part.ranges, keys)) return `a key was ${action} while ${part.txn} held a range around it`;
      if (hasKeyIn(ranges, part.keys)) return `a range was ${action} while ${part.txn} held a key in it`;
    }
    return null;
  }

  #singleEntry(part: TxnPart, group: number): string | null {
    // The result of a retry was computed earlier.
    if (part.idempotency !== null) return null;
    return this.#conflict(keysOf(part), 'used') ?? this.#rangeConflict(group, keysOf(part), part.ranges ?? [], 'used');
  }

  #freeze(
    { move, round, slots }: Extract<KvCommand, { kind: 'freeze' }>,
    { kind }: KvResult,
    group: number,
  ): string | null {
    // A repeat only returns the first receipt. A range may have been locked since, without a vote on the frozen slots.
    const name = `${group} ${move} ${round} ${slots}`;
    if (kind === 'frozen' && this.#frozen.has(name)) return null;
    if (kind === 'frozen') this.#frozen.add(name);
    const isLocked = this.#parts.some(
      ({ group: holder, keys, ranges }) =>
        holder === group &&
        (keys.some((key) => containsSlot(slots, slotOfKey(key))) ||
          ranges.some((range) => mayHaveKeysIn(slots, range))),
    );
    return kind === (isLocked ? 'frozen' : 'busy')
      ? `a freeze ${isLocked ? 'with' : 'without'} locks is ${kind}`
      : null;
  }

  #lock(txn: string, group: number, index: number, parts: readonly TxnPart[]): string | null {
    if (this.#find(txn, group)?.index === index) return null;
    const keys = parts.flatMap(keysOf);
    const ranges = parts.flatMap((part) => part.ranges ?? []);
    const violation = this.#conflict(keys, 'locked') ?? this.#rangeConflict(group, keys, ranges, 'locked');
    this.#parts.push({ txn, group, index, keys, ranges });
    return violation;
  }

  #decide(txn: string, home: number, decision: Decision): string | null {
    if (!this.#pending.has(txn) || !this.#find(txn, home)) return `${txn} committed, but was not pending`;
    for (const [group, index] of decision.participants) {
      const part = this.#find(txn, group);
      if (part?.index !== index) return `${txn} committed without its locks on s${group}`;
      part.decision = decision;
    }
    return this.#finish(txn, home, null);
  }

  /** Also a shard that writes nothing must hold its locks, because the members were evaluated on its vote. */
  #commit(
    { id, votes, parts }: Extract<KvCommand, { kind: 'txn_commit' }>,
    { results, decision }: Extract<KvResult, { kind: 'decided' }>,
    home: number,
  ): string | null {
    if (!results.some(({ kind }) => kind === 'committed')) return null;
    const txn = txnName(id);
    for (const { shard, index } of votes) {
      const part = this.#find(txn, shard);
      if (part?.index !== index) return `${txn} committed without its locks on s${shard}`;
      if (decision?.participants.some(([group]) => group === shard)) part.decision = decision;
    }
    const branches = [decision?.succeeded ?? []].flat();
    const keys = branches.flatMap((branch, i) => (branch === null ? [] : keysOf(parts[i]!)));
    const locked = this.#parts.flatMap((part) => (part.txn === txn ? part.keys : []));
    const homeKeys = keys.filter((key) => !locked.some((other) => other.equals(key)));
    return this.#conflict(keys, 'used', txn) ?? this.#rangeConflict(home, homeKeys, [], 'used');
  }

  #finish(txn: string, group: number, commit: Extract<KvCommand, { kind: 'txn_finish' }>['commit']): string | null {
    this.#pending.delete(txn);
    const part = this.#find(txn, group);
    if (part === undefined) return null;
    this.#parts = this.#parts.filter((other) => other !== part);
    const [decided, applied] = [part.decision, commit?.prepareIndex === part.index ? commit : undefined].map(
      (outcome) =>
        outcome === undefined
          ? 'abort'
          : `${[outcome.succeeded].flat().map((branch) => (branch === null ? 'nothing' : branch ? 'success' : 'failure'))} at ${outcome.revision}`,
    );
    return decided === applied ? null : `${txn} was finished with ${applied} instead of ${decided}`;
  }

  #forget(txns: readonly string[]): string | null {
    // A shard can lock a range after its last slot was frozen, and then retire with that lock. It has nothing to apply.
    this.#parts = this.#parts.filter(
      ({ txn, group, keys }) => !(txns.includes(txn) && keys.length === 0 && this.#hasNoSlots(group)),
    );
    const part = this.#parts.find(({ txn, decision }) => decision !== undefined && txns.includes(txn));
    return part === undefined ? null : `${part.txn} was forgotten before s${part.group} finished it`;
  }
}
