/** One-byte codes for common content types. The table is part of the log and row formats, so it is append-only. */
const KNOWN = [
  'application/octet-stream',
  'text/plain',
  'text/plain; charset=utf-8',
  'text/plain;charset=UTF-8',
  'application/json',
  'application/x-www-form-urlencoded',
  'text/html',
  'application/xml',
] as const;

/** The code for any other content type, which is then stored as text. */
export const EXPLICIT_TYPE = 255;

const CODES: ReadonlyMap<string, number> = new Map(KNOWN.map((type, code) => [type, code]));

export const contentTypeCode = (type: string): number => (type === KNOWN[0] ? 0 : (CODES.get(type) ?? EXPLICIT_TYPE));

export const contentTypeOfCode = (code: number): string | undefined => KNOWN[code];

export const MAX_CONTENT_TYPE_BYTES = 1_024;
