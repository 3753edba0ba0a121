/** Counts how slots changed owner in a run, so that a change which stops exercising one way does not go unnoticed. */
import type { KvCommand, KvResult } from '../../../src/kv/storage/store/index.ts';
import type { CommandInvariant } from '../invariants/migration/command-checker.ts';

export interface Coverage {
  readonly splits: number;
  readonly copiedBatches: number;
  /** Shards that retired after giving their slots away. */
  readonly merges: number;
}

export class CoverageCounter implements CommandInvariant {
  readonly #splits = new Set<number>();
  readonly #installs = new Set<number>();
  readonly #sources = new Set<number>();

  applied(command: KvCommand, result: KvResult, group: number): null {
    if (command.kind === 'begin_export' && command.child !== undefined) this.#splits.add(command.move);
    if (command.kind === 'install' && result.kind === 'installed') this.#installs.add(command.move);
    if (command.kind === 'freeze') this.#sources.add(group);
    return null;
  }

  count(isRetired: (shard: number) => boolean): Coverage {
    const merges = [...this.#sources].filter(isRetired).length;
    const splits = [...this.#installs].filter((move) => this.#splits.has(move)).length;
    return { splits, copiedBatches: this.#installs.size - splits, merges };
  }
}

export function describeCoverage(runs: readonly Coverage[]): string {
  const total = (name: keyof Coverage): number => runs.reduce((sum, run) => sum + run[name], 0);
  return `${total('splits')} splits, ${total('merges')} merges, ${total('copiedBatches')} copied batches`;
}
