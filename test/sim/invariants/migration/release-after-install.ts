/** Checks that a source releases slots only after the destination has installed them in the same move. */
import type { KvCommand, KvResult } from '../../../../src/kv/storage/store/index.ts';

export class ReleaseAfterInstall {
  readonly #installed = new Set<number>();

  applied(command: KvCommand, result: KvResult): string | null {
    if (command.kind === 'install' && result.kind === 'installed') this.#installed.add(command.move);
    if (command.kind !== 'release' || result.kind !== 'ok' || this.#installed.has(command.move)) return null;
    return `release after install: move ${command.move} was released at its source but never installed`;
  }
}
