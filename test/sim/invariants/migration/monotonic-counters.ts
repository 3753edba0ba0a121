/**
 * Checks that a shard's clock and revision never decrease, and that an Install raises both to at least the source's.
 * Otherwise an expired key could reappear, or a key's revision could go backwards.
 */
import { isWrite, type KvCommand, type KvResult } from '../../../../src/kv/storage/store/index.ts';

/** The state machine's counters after a command. */
export interface Counters {
  readonly clockMs: number;
  readonly revision: number;
}

export class MonotonicCounters {
  #last: Counters = { clockMs: 0, revision: 0 };

  /** Returns the violation, or null. */
  applied(command: KvCommand, result: KvResult, { clockMs, revision }: Counters): string | null {
    const before = this.#last;
    this.#last = { clockMs, revision };
    const violation = (what: keyof Counters, least: number): string => `${what} is ${this.#last[what]} after ${least}`;
    if (clockMs < before.clockMs) return violation('clockMs', before.clockMs);
    if (revision < before.revision) return violation('revision', before.revision);
    let latest = before.revision;
    for (const [part, outcome] of partsOf(command, result)) {
      if (!isNew(part, outcome)) continue;
      if (!(outcome.revision > latest)) return `a write was given revision ${outcome.revision} after ${latest}`;
      latest = outcome.revision;
    }
    if (command.kind !== 'install' || result.kind !== 'installed') return null;
    if (clockMs < command.clockMs) return `${violation('clockMs', command.clockMs)}, which its source had reached`;
    if (revision < command.revision) return `${violation('revision', command.revision)}, which its source had reached`;
    return null;
  }
}

/** Returns the applied writes of a batch or a `delete_keys`, or else the command itself, each with its result. */
export const partsOf = (command: KvCommand, result: KvResult): (readonly [KvCommand, KvResult])[] =>
  'writes' in command && result.kind === 'batched'
    ? result.results.map((own, i) => [command.writes[i]!, own])
    : [[command, result]];

/** True for a write that certainly took effect now. With an idempotency key, the result may be an earlier one. */
function isNew(
  command: KvCommand,
  result: KvResult,
): result is Extract<KvResult, { readonly kind: 'stored' | 'deleted' }> {
  return (result.kind === 'stored' || result.kind === 'deleted') && isWrite(command) && command.idempotency === null;
}
