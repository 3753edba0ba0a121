/** Checks that a source deletes slots only after the destination has installed them in the same move. */
import { isWrite, type KvCommand, type KvResult } from '../../../../src/kv/storage/store/index.js';

export class DeleteAfterInstall {
  readonly #installed = new Set<number>();

  applied(command: KvCommand, result: KvResult): string | null {
    if (isWrite(command)) return null;
    // The new shard of a split has no `install`, but confirms its slots in a committed `fence`.
    if ('move' in command && result.kind === 'installed') this.#installed.add(command.move);
    if (command.kind !== 'delete' || result.kind !== 'ok' || this.#installed.has(command.move)) return null;
    return `delete after install: move ${command.move} was deleted at its source but never installed`;
  }
}
