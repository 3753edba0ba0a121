/**
 * Cuts a connection's input into slices that never reach into the next request, without parsing it. A request ends
 * either after a body of a declared length or at a blank line, which ends both the headers and a chunked body.
 */

const BLANK_LINE = Buffer.from('\r\n\r\n');
/** Bounds the time to parse one slice, for example of a body of one-byte chunks. */
export const SLICE_BYTES = 4_096;

const isLineBreak = (byte: number): boolean => byte === 0x0d || byte === 0x0a;

export class RequestSlicer {
  /** What remains of a body with a declared length. The caller sets it once the headers have been parsed. */
  bodyBytes = 0;
  /** True if the last slice ended with what may be the first part of a blank line. */
  #mayBeInBlankLine = false;

  /** Returns the length of the next slice, which starts at the beginning of `input`. */
  next(input: Buffer): number {
    if (this.bodyBytes > 0) {
      const length = Math.min(this.bodyBytes, input.length);
      this.bodyBytes -= length;
      return length;
    }
    if (this.#mayBeInBlankLine) {
      // A search cannot find a blank line that began in an earlier slice, so advance byte by byte until it is over.
      this.#mayBeInBlankLine = isLineBreak(input[0]!);
      return 1;
    }
    const found = input.indexOf(BLANK_LINE);
    if (found >= 0 && found + BLANK_LINE.length <= SLICE_BYTES) return found + BLANK_LINE.length;
    const length = Math.min(input.length, SLICE_BYTES);
    this.#mayBeInBlankLine = isLineBreak(input[length - 1]!);
    return length;
  }
}
