/**
 * The arithmetic of INCRBYFLOAT. Valkey computes with the 64-bit significand of an x87 `long double` and prints 17
 * decimals, so 0.1 + 0.2 is 0.3 there. With a JavaScript number, it would be 0.30000000000000004.
 */
import type { Budget } from '../keyspace/collection.ts';
import { type Bytes, CommandError } from '../protocol/reply.ts';

/** A fraction with a positive denominator, or an infinity. */
export type LongDouble = { readonly numerator: bigint; readonly denominator: bigint } | 'infinite';

const DECIMAL = /^([+-]?)(\d*)(?:\.(\d*))?(?:e([+-]?\d+))?$/i;
const HEXADECIMAL = /^([+-]?)0x([\da-f]*)(?:\.([\da-f]*))?(?:p([+-]?\d+))?$/i;
const MAX_TEXT_BYTES = 5 * 1_024;
const SIGNIFICAND_BITS = 64;
const EXPONENT = { min: -16_445, max: 16_384 } as const;
const DECIMALS = 17;
/** The work of parsing and adding an operand, in the unit of `Budget.charge`. An exponent counts as that many digits. */
const COST = { operand: 768, digit: 32 } as const;

const abs = (value: bigint): bigint => (value < 0n ? -value : value);
const bitsOf = (value: bigint): number => abs(value).toString(2).length;

/** Rounds half to even. */
function divide(numerator: bigint, denominator: bigint): bigint {
  const quotient = abs(numerator) / denominator;
  const excess = 2n * (abs(numerator) % denominator) - denominator;
  const rounded = quotient + (excess > 0n || (excess === 0n && quotient % 2n === 1n) ? 1n : 0n);
  return numerator < 0n ? -rounded : rounded;
}

/** Returns the nearest `long double`, or null if the value is out of its range. */
function round(numerator: bigint, denominator: bigint): Exclude<LongDouble, 'infinite'> | null {
  if (numerator === 0n) return { numerator, denominator: 1n };
  const scale = (bits: number): [bigint, bigint] =>
    bits >= 0 ? [numerator << BigInt(bits), denominator] : [numerator, denominator << BigInt(-bits)];
  let exponent = bitsOf(numerator) - bitsOf(denominator);
  const [top, bottom] = scale(-exponent);
  if (abs(top) >= bottom) exponent++;
  if (exponent < EXPONENT.min || exponent > EXPONENT.max) return null;
  const shift = SIGNIFICAND_BITS - exponent;
  const significand = divide(...scale(shift));
  if (shift < 0) return { numerator: significand << BigInt(-shift), denominator: 1n };
  return { numerator: significand, denominator: 1n << BigInt(shift) };
}

/** @throws CommandError with `error` if the text is not a number */
export function longDouble(budget: Budget, text: Bytes, error = 'ERR value is not a valid float'): LongDouble {
  budget.charge(COST.operand + COST.digit * Math.min(text.length, MAX_TEXT_BYTES));
  if (/^[+-]?inf(?:inity)?$/i.test(text)) return 'infinite';
  const isHexadecimal = text.length < MAX_TEXT_BYTES && HEXADECIMAL.test(text);
  const [, sign, whole = '', fraction = '', exponent = '0'] =
    (text.length < MAX_TEXT_BYTES && (isHexadecimal ? HEXADECIMAL : DECIMAL).exec(text)) || [];
  if (whole + fraction === '') throw new CommandError(error);
  const digits = BigInt((isHexadecimal ? '0x' : '') + whole + fraction) * (sign === '-' ? -1n : 1n);
  const [base, powerPerDigit] = isHexadecimal ? [2n, 4] : [10n, 1];
  const power = digits === 0n ? 0 : Number(exponent) - fraction.length * powerPerDigit;
  if (Math.abs(power) > 2 * MAX_TEXT_BYTES * powerPerDigit) throw new CommandError(error);
  budget.charge(COST.digit * Math.abs(power));
  const factor = base ** BigInt(Math.abs(power));
  const value = power < 0 ? round(digits, factor) : round(digits * factor, 1n);
  if (value === null) throw new CommandError(error);
  return value;
}

/**
 * Returns the sum as text.
 * @throws CommandError if it is infinite
 */
export function addLongDoubles(a: LongDouble, b: LongDouble): Bytes {
  const sum =
    a === 'infinite' || b === 'infinite'
      ? null
      : round(a.numerator * b.denominator + b.numerator * a.denominator, a.denominator * b.denominator);
  if (sum === null) throw new CommandError('ERR increment would produce NaN or Infinity');
  const scaled = divide(sum.numerator * 10n ** BigInt(DECIMALS), sum.denominator);
  const digits = String(abs(scaled)).padStart(DECIMALS + 1, '0');
  const fraction = digits.slice(-DECIMALS).replace(/0+$/, '');
  return `${scaled < 0n ? '-' : ''}${digits.slice(0, -DECIMALS)}${fraction && '.'}${fraction}`;
}
