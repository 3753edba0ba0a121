/** Written and deleted rows in memory, which take precedence over the rows of a database. */
import type { EngineOp } from '../../../raft/index.ts';
import { nameOf, type Row } from '../../../raft/sorted-rows.ts';

/** The memory that a row takes besides its bytes. */
const ROW_OVERHEAD_BYTES = 256;

const bytesOf = (row: Row | undefined): number =>
  row === undefined ? 0 : 2 * row.key.length + (row.value?.length ?? 0) + ROW_OVERHEAD_BYTES;

export class MemoryRows {
  /** Approximate size in memory. */
  bytes = 0;
  readonly #rows = new Map<string, Row>();
  #sorted: readonly Row[] | null = null;

  /** Copies the operations. */
  write(ops: readonly EngineOp[]): void {
    this.#sorted = null;
    for (const { key, value } of ops) {
      const [name, row] = [nameOf(key), { key: Buffer.from(key), value: value && Buffer.from(value) }];
      this.bytes += bytesOf(row) - bytesOf(this.#rows.get(name));
      this.#rows.set(name, row);
    }
  }

  get(key: Uint8Array): Row | undefined {
    return this.#rows.get(nameOf(key));
  }

  /** Later writes do not change the result. */
  sorted(): readonly Row[] {
    this.#sorted ??= [...this.#rows.keys()].sort().map((name) => this.#rows.get(name)!);
    return this.#sorted;
  }
}
