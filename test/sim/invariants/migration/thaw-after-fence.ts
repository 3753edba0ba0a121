/**
 * Checks that a source resumes serving frozen slots only after the destination has fenced that round or aborted
 * (`TH_PROOF` and `UN_PROOF` in the model). Otherwise a delayed Install would create two owners.
 */
import { isWrite, type KvCommand, type KvResult } from '../../../../src/kv/storage/store/index.ts';

/** The round in which a source freezes an orphaned move on its own. It is never installed. */
const OWN_ROUND = 1_000_000;

export class ThawAfterFence {
  /** By move: the latest frozen round and the latest fenced round. */
  readonly #frozen = new Map<number, number>();
  readonly #fenced = new Map<number, number>();

  applied(command: KvCommand, result: KvResult): string | null {
    if (isWrite(command) || !('move' in command)) return null;
    const { kind, move } = command;
    if (kind === 'freeze' && result.kind === 'frozen' && command.round < OWN_ROUND)
      raise(this.#frozen, move, command.round);
    if (kind === 'fence' && result.kind === 'ok') raise(this.#fenced, move, command.round);
    if (result.kind === 'aborted') raise(this.#fenced, move, OWN_ROUND);
    if (result.kind !== 'thawed' && (kind !== 'unfreeze' || result.kind !== 'ok')) return null;
    const round = kind === 'thaw' ? command.round : (this.#frozen.get(move) ?? 0);
    return round > (this.#fenced.get(move) ?? 0)
      ? `thaw after fence: ${kind} of move ${move}, whose destination may still install round ${round}`
      : null;
  }
}

function raise(rounds: Map<number, number>, move: number, round: number): void {
  rounds.set(move, Math.max(round, rounds.get(move) ?? 0));
}
