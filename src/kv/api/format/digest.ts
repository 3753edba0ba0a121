/**
 * A 128-bit hash, and order-independent sums of hashes modulo 2^128.
 *
 * A slot's digest is the sum of its records' hashes, so a write updates it incrementally. The hash is based on
 * MurmurHash3_x86_128 (A. Appleby, public domain), which needs only 32-bit arithmetic: 50 ns for 64 bytes, against 370
 * ns for MD5 through `node:crypto`.
 *
 * Sets of records that differ by accident, such as by a lost page, collide with a probability of about 2^-128. A value
 * enters only through its length and CRC32C, which suffices because a revision is never reused. The hash is not
 * cryptographic: a client could construct a collision, but not cause the data loss that it would hide.
 *
 * To avoid allocation, functions leave their result in `hash`. Carries use `Number()` because an unpredictable branch
 * doubles the cost of a sum.
 */

/** The result of the latest `hashPair` or `hashWords`. */
export const hash = new Uint32Array(4);

const C1 = 0x239b961b;
const C2 = 0xab0e9789;
const C3 = 0x38b34ae5;
const C4 = 0xa1e38b93;

const state = new Int32Array(4);
const tail = new Uint8Array(16);

const rotate = (x: number, by: number): number => (x << by) | (x >>> (32 - by));

const word = (b: Uint8Array, i: number): number => b[i]! | (b[i + 1]! << 8) | (b[i + 2]! << 16) | (b[i + 3]! << 24);

function absorb(b: Uint8Array, from: number, to: number): void {
  let h1 = state[0]!;
  let h2 = state[1]!;
  let h3 = state[2]!;
  let h4 = state[3]!;
  for (let i = from; i < to; i += 16) {
    h1 ^= Math.imul(rotate(Math.imul(word(b, i), C1), 15), C2);
    h1 = (Math.imul((rotate(h1, 19) + h2) | 0, 5) + 0x561ccd1b) | 0;
    h2 ^= Math.imul(rotate(Math.imul(word(b, i + 4), C2), 16), C3);
    h2 = (Math.imul((rotate(h2, 17) + h3) | 0, 5) + 0x0bcaa747) | 0;
    h3 ^= Math.imul(rotate(Math.imul(word(b, i + 8), C3), 17), C4);
    h3 = (Math.imul((rotate(h3, 15) + h4) | 0, 5) + 0x96cd1c35) | 0;
    h4 ^= Math.imul(rotate(Math.imul(word(b, i + 12), C4), 18), C1);
    h4 = (Math.imul((rotate(h4, 13) + h1) | 0, 5) + 0x32ac3b17) | 0;
  }
  state[0] = h1;
  state[1] = h2;
  state[2] = h3;
  state[3] = h4;
}

/** Pads the last block with zeros. `finish` mixes in the lengths to keep the padding unambiguous. */
function absorbAll(b: Uint8Array, from: number, to: number): void {
  const whole = from + ((to - from) & ~15);
  absorb(b, from, whole);
  if (whole === to) return;
  for (let i = 0; i < 16; i++) tail[i] = whole + i < to ? b[whole + i]! : 0;
  absorb(tail, 0, 16);
}

function avalanche(h: number): number {
  let x = h ^ (h >>> 16);
  x = Math.imul(x, 0x85ebca6b);
  x ^= x >>> 13;
  x = Math.imul(x, 0xc2b2ae35);
  return x ^ (x >>> 16);
}

function finish(lengthA: number, lengthB: number): void {
  let h1 = state[0]! ^ lengthA;
  let h2 = state[1]! ^ lengthB;
  let h3 = state[2]! ^ lengthA;
  let h4 = state[3]! ^ lengthB;
  h1 = (h1 + h2 + h3 + h4) | 0;
  h2 = (h2 + h1) | 0;
  h3 = (h3 + h1) | 0;
  h4 = (h4 + h1) | 0;
  h1 = avalanche(h1);
  h2 = avalanche(h2);
  h3 = avalanche(h3);
  h4 = avalanche(h4);
  h1 = (h1 + h2 + h3 + h4) | 0;
  hash[0] = h1;
  hash[1] = h2 + h1;
  hash[2] = h3 + h1;
  hash[3] = h4 + h1;
}

/** Hashes the pair (`a`, `b[from..to)`) into `hash`. The boundary between the two affects the result. */
export function hashPair(seed: number, a: Uint8Array, b: Uint8Array, from = 0, to: number = b.length): void {
  state[0] = seed;
  state[1] = seed;
  state[2] = seed;
  state[3] = seed;
  absorbAll(a, 0, a.length);
  absorbAll(b, from, to);
  finish(a.length, to - from);
}

/** Hashes `words`, whose length must be a multiple of four, into `hash`. */
export function hashWords(seed: number, words: Int32Array): void {
  let h1 = seed;
  let h2 = seed;
  let h3 = seed;
  let h4 = seed;
  for (let i = 0; i < words.length; i += 4) {
    h1 ^= Math.imul(rotate(Math.imul(words[i]!, C1), 15), C2);
    h1 = (Math.imul((rotate(h1, 19) + h2) | 0, 5) + 0x561ccd1b) | 0;
    h2 ^= Math.imul(rotate(Math.imul(words[i + 1]!, C2), 16), C3);
    h2 = (Math.imul((rotate(h2, 17) + h3) | 0, 5) + 0x0bcaa747) | 0;
    h3 ^= Math.imul(rotate(Math.imul(words[i + 2]!, C3), 17), C4);
    h3 = (Math.imul((rotate(h3, 15) + h4) | 0, 5) + 0x96cd1c35) | 0;
    h4 ^= Math.imul(rotate(Math.imul(words[i + 3]!, C4), 18), C1);
    h4 = (Math.imul((rotate(h4, 13) + h1) | 0, 5) + 0x32ac3b17) | 0;
  }
  state[0] = h1;
  state[1] = h2;
  state[2] = h3;
  state[3] = h4;
  finish(words.length * 4, 0);
}

/** `sums[at*4 .. at*4+3] += hash`, modulo 2^128; word 0 is the lowest. */
export function addHash(sums: Uint32Array, at: number): void {
  let carry = 0;
  for (let i = 0; i < 4; i++) {
    const sum = sums[at * 4 + i]! + hash[i]! + carry;
    sums[at * 4 + i] = sum;
    carry = Number(sum > 0xffffffff);
  }
}

/** `sums[at*4 .. at*4+3] -= hash`, modulo 2^128. */
export function subtractHash(sums: Uint32Array, at: number): void {
  let borrow = 0;
  for (let i = 0; i < 4; i++) {
    const difference = sums[at * 4 + i]! - hash[i]! - borrow;
    sums[at * 4 + i] = difference;
    borrow = Number(difference < 0);
  }
}

/** `into += sums[at]`, modulo 2^128. */
export function addSum(into: Uint32Array, sums: Uint32Array, at: number): void {
  let carry = 0;
  for (let i = 0; i < 4; i++) {
    const sum = into[i]! + sums[at * 4 + i]! + carry;
    into[i] = sum;
    carry = Number(sum > 0xffffffff);
  }
}

/** `from -= sums[at]`, modulo 2^128. */
export function subtractSum(from: Uint32Array, sums: Uint32Array, at: number): void {
  let borrow = 0;
  for (let i = 0; i < 4; i++) {
    const difference = from[i]! - sums[at * 4 + i]! - borrow;
    from[i] = difference;
    borrow = Number(difference < 0);
  }
}

/** Formats a digest as 32 hexadecimal digits, most significant first. */
export function digestText(sum: Uint32Array): string {
  let text = '';
  for (let i = 3; i >= 0; i--) text += sum[i]!.toString(16).padStart(8, '0');
  return text;
}
