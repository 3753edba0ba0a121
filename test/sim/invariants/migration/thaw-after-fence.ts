/**
 * A source serves what it has frozen again only when the destination has promised not to install it (F51, F56): `TH_PROOF` and `UN_PROOF` of the
 * model. Without that there are two owners only where an Install is still on its way.
 */
import { isWrite, type KvCommand, type KvResult } from '../../../../src/kv/store/index.js';

/** In which a source freezes by itself: nobody is told of it, so nobody installs it (orphaned-moves.ts). */
const OWN_ROUND = 1_000_000;

export class ServedAfterRefusal {
  /** By move: the latest round that was frozen, and the latest that will never be installed. */
  readonly #frozen = new Map<number, number>();
  readonly #refused = new Map<number, number>();

  /** The first time that an entry is applied. What is wrong, or null. */
  applied(command: KvCommand, answer: KvResult): string | null {
    if (isWrite(command) || !('move' in command)) return null;
    const { kind, move } = command;
    if (kind === 'freeze' && answer.kind === 'frozen' && command.round < OWN_ROUND)
      raise(this.#frozen, move, command.round);
    if (kind === 'bar' && answer.kind === 'ok') raise(this.#refused, move, command.round);
    if (answer.kind === 'aborted') raise(this.#refused, move, OWN_ROUND);
    if (answer.kind !== 'thawed' && (kind !== 'unfreeze' || answer.kind !== 'ok')) return null;
    const round = kind === 'thaw' ? command.round : (this.#frozen.get(move) ?? 0);
    return round > (this.#refused.get(move) ?? 0)
      ? `served after refusal: ${kind} of move ${move}, whose destination may still install round ${round}`
      : null;
  }
}

function raise(rounds: Map<number, number>, move: number, round: number): void {
  rounds.set(move, Math.max(round, rounds.get(move) ?? 0));
}
