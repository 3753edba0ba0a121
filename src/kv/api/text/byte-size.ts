/** The text form of sizes in flags and settings. */
const SIZE = /^(\d+(?:\.\d+)?)(B|KiB|MiB|GiB|TiB)$/;
const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];

/** Parses a positive size such as `4096B`, `10MiB` or `1.5GiB` into whole bytes. Returns null for any other text. */
export function bytesOfSize(text: string): number | null {
  const match = SIZE.exec(text);
  if (match === null) return null;
  const bytes = Math.floor(Number(match[1]) * 1024 ** UNITS.indexOf(match[2]!));
  return bytes > 0 && Number.isSafeInteger(bytes) ? bytes : null;
}
