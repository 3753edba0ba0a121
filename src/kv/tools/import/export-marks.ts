/**
 * Lets an export show that it is whole, although each of its lines is a key.
 *
 * Every line has an `export_mark`, so any part of an export differs from a hand-written file. The last line also has
 * `export_end`, with the number of lines and the sum of their marks. Totals still agree after exports have been sorted
 * or joined. A mark is a hash of the key instead of a line number, so that `diff` shows only the keys that differ
 * between two exports. An import adds up the marks and does not compute them, so keys and values may be edited.
 */
import { crc32 } from 'node:zlib';

export interface ExportEnd {
  readonly lines: number;
  /** The sum of the marks, modulo 2^32. */
  readonly marks: number;
}

export const markOf = (key: string): number => crc32(key);

/** Adds up the marked lines that an export has written, or that an import has read. */
export class ExportTally {
  #lines = 0;
  #marks = 0;
  #stated: ExportEnd = { lines: 0, marks: 0 };

  get end(): ExportEnd {
    return { lines: this.#lines, marks: this.#marks };
  }

  addLine(mark: number): void {
    this.#lines++;
    this.#marks = (this.#marks + mark) >>> 0;
  }

  addEnd({ lines, marks }: ExportEnd): void {
    this.#stated = { lines: this.#stated.lines + lines, marks: (this.#stated.marks + marks) >>> 0 };
  }

  /** Returns how the lines differ from what their ends state, or null if they make up whole exports. */
  get fault(): string | null {
    const [lines, stated] = [this.#lines, this.#stated];
    if (lines === stated.lines && this.#marks === stated.marks) return null;
    if (stated.lines === 0) return `it has ${lines} ${lines === 1 ? 'line' : 'lines'}, and lacks its last one`;
    if (lines < stated.lines) return `it has ${lines} of its ${stated.lines} lines`;
    return `its ${lines} lines are not the ${stated.lines} that were exported, so some are repeated or from another export`;
  }
}
