/** The `Buffer` of Node.js in a project with `@types/node`. Elsewhere, such as in a browser, the part that reads bytes. */
export type Buffer = typeof globalThis extends { Buffer: { isBuffer(value: unknown): value is infer NodeBuffer } }
  ? NodeBuffer
  : Bytes;

interface Bytes extends Uint8Array {
  toString(encoding?: 'utf8' | 'hex' | 'base64' | 'base64url' | 'latin1', start?: number, end?: number): string;
  equals(other: Uint8Array): boolean;
  compare(other: Uint8Array): -1 | 0 | 1;
}
