/**
 * Maps a key to its slot: CRC16/XMODEM of the hash tag or the whole key, mod 16,384, as in the Redis Cluster
 * specification ("Key distribution model", "Hash tags").
 *
 * The `cluster-key-slot` package is not used because it treats `{}a{b}` as tagged, contrary to the specification. This
 * code runs on every request and in the client, so it allocates nothing and has no dependencies.
 */

const TABLE = crcTable();

function crcTable(): Uint16Array {
  const table = new Uint16Array(256);
  for (let byte = 0; byte < 256; byte++) {
    let crc = byte << 8;
    for (let bit = 0; bit < 8; bit++) crc = (crc & 0x8000) !== 0 ? (crc << 1) ^ 0x1021 : crc << 1;
    table[byte] = crc & 0xffff;
  }
  return table;
}

const OPEN_BRACE = 0x7b;
const CLOSE_BRACE = 0x7d;

/** CRC16/XMODEM (polynomial 0x1021, initial 0, not reflected) of `bytes[start, end)`. */
export function crc16(bytes: Uint8Array, start = 0, end = bytes.length): number {
  let crc = 0;
  for (let i = start; i < end; i++) crc = ((crc << 8) & 0xffff) ^ TABLE[(crc >> 8) ^ bytes[i]!]!;
  return crc;
}

/** Keys that are longer than this are the store's own. They have the slot of what follows these bytes. */
const RESERVED_PREFIX_BYTES = 1_026;

/** Keys are short, so a loop is faster than the native search of a `Buffer`. */
function indexOf(key: Uint8Array, byte: number, from: number): number {
  for (let at = from; at < key.length; at++) if (key[at] === byte) return at;
  return -1;
}

/** Returns the index of the `}` that ends the key's hash tag, or -1 if the key has no tag. */
export function hashTagEnd(key: Uint8Array): number {
  const open = indexOf(key, OPEN_BRACE, 0);
  const close = open === -1 ? -1 : indexOf(key, CLOSE_BRACE, open + 1);
  return close > open + 1 ? close : -1;
}

/** Returns the key's slot, 0 to 16,383. If the key's first `{…}` is not empty, only its content is hashed. */
export function slotOfKey(key: Uint8Array): number {
  if (key.length > RESERVED_PREFIX_BYTES) return slotOfKey(key.subarray(RESERVED_PREFIX_BYTES));
  const close = hashTagEnd(key);
  return (close === -1 ? crc16(key) : crc16(key, indexOf(key, OPEN_BRACE, 0) + 1, close)) & 0x3fff;
}
