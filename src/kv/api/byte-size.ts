/** The text form of sizes in flags and settings. */
const SIZE = /^([1-9][0-9]{0,11})(B|KiB|MiB|GiB)$/;
const UNIT_BYTES: Readonly<Record<string, number>> = { B: 1, KiB: 1024, MiB: 1024 ** 2, GiB: 1024 ** 3 };

/** Parses `4096B`, `500KiB`, `10MiB` or `1GiB` into bytes. Returns null for any other text. */
export function bytesOfSize(text: string): number | null {
  const match = SIZE.exec(text);
  return match === null ? null : Number(match[1]) * UNIT_BYTES[match[2]!]!;
}
