/** Converts doubles from and to text, as Valkey does. */
import type { Bytes } from './reply.ts';

const DECIMAL = /^[+-]?(\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?$/i;

/** Returns null if the text is not a number, or is too large or too small for a double and not `mayRound`. */
export function parseDouble(text: Bytes, mayRound = false): number | null {
  const digits = DECIMAL.exec(text)?.[1];
  if (digits === undefined) return /^[+-]?inf(?:inity)?$/i.test(text) ? (text[0] === '-' ? -1 : 1) / 0 : null;
  const value = Number(text);
  const isInRange = value === 0 ? !/[1-9]/.test(digits) : Number.isFinite(value);
  return isInRange || mayRound ? value : null;
}

/** Returns the shortest text that gives the same number, in the notation of Valkey's `double2string`. */
export function formatNumber(value: number): Bytes {
  if (Number.isSafeInteger(value)) return String(value);
  if (!Number.isFinite(value)) return Number.isNaN(value) ? 'nan' : value > 0 ? 'inf' : '-inf';
  if (Number.isInteger(value) && Math.abs(value) <= 2 ** 62) return String(BigInt(value));
  // Most fractions are in this range, where the notations agree.
  if (Math.abs(value) >= 1e-3 && Math.abs(value) < 1e4) return String(value);
  const scientific = value.toExponential();
  const [mantissa, exponent] = scientific.split('e') as [string, string];
  const digits = mantissa.replace(/\D/g, '');
  const zeros = Number(exponent) + 1 - digits.length;
  if (zeros >= 0) return zeros < 8 ? `${value < 0 ? '-' : ''}${digits}${'0'.repeat(zeros)}` : scientific;
  return zeros > -7 || Math.abs(Number(exponent)) < 4 ? String(value) : scientific;
}
