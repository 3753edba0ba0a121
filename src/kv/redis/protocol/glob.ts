/** Matches the glob patterns of KEYS, SCAN and PSUBSCRIBE: `*`, `?`, `[a-z]`, `[^a]` and `\` as an escape. */
import { type Bytes, CommandError } from './reply.ts';

/** Matching takes up to the product of the lengths of pattern and subject. */
const MAX_PATTERN_BYTES = 1_024;

/** Symbols other than bytes. All are numbers, because matching is several times slower with mixed types. */
const STAR = -1;
const ANY = -2;
const END = -3;
const FIRST_CLASS = 256;
const REPORTED_STEPS = 65_536;

export class Glob {
  /** What every match begins with. */
  readonly prefix: Bytes;
  /** The most steps that matching takes per byte of the subject. 0 for a literal, with or without a final `*`. */
  readonly complexity: number;
  readonly #symbols: number[] = [];
  /** For each class, a table of the bytes that match. */
  readonly #classes: Uint8Array[] = [];

  /** @throws CommandError if the pattern is too long */
  constructor(pattern: Bytes) {
    if (pattern.length > MAX_PATTERN_BYTES)
      throw new CommandError(`ERR pattern too long: the limit is ${MAX_PATTERN_BYTES} bytes`);
    const symbols = this.#symbols;
    for (let at = 0; at < pattern.length; at++) {
      const char = pattern[at]!;
      if (char === '[') at = this.#addClass(pattern, at + 1);
      else if (char === '*' || char === '?') symbols.push(char === '*' ? STAR : ANY);
      else symbols.push(pattern.charCodeAt(char === '\\' && at + 1 < pattern.length ? ++at : at));
    }
    const wildcard = symbols.findIndex((symbol) => symbol < 0 || symbol >= FIRST_CLASS);
    this.prefix = String.fromCharCode(...symbols.slice(0, wildcard < 0 ? undefined : wildcard));
    this.complexity = symbols.length - this.prefix.length - Number(symbols.at(-1) === STAR);
    symbols.push(END);
  }

  /** Returns the position of the closing bracket. As in Valkey, the end of the pattern closes a class too. */
  #addClass(pattern: Bytes, start: number): number {
    const isNegated = pattern[start] === '^';
    const table = new Uint8Array(256).fill(Number(isNegated));
    let at = isNegated ? start + 1 : start;
    for (; at < pattern.length && pattern[at] !== ']'; at++) {
      const isEscape = pattern[at] === '\\' && at + 1 < pattern.length;
      const first = pattern.charCodeAt(isEscape ? ++at : at);
      if (!isEscape && pattern[at + 1] === '-' && at + 2 < pattern.length) at += 2;
      const last = pattern.charCodeAt(at);
      table.fill(Number(!isNegated), Math.min(first, last), Math.max(first, last) + 1);
    }
    this.#symbols.push(FIRST_CLASS + this.#classes.length);
    this.#classes.push(table);
    return at;
  }

  /**
   * Only the last `*` is ever tried again, so the time is never exponential.
   * @param onSteps is told of the work as it proceeds, and may throw to end it
   */
  matches(subject: Bytes, onSteps?: (steps: number) => void): boolean {
    const symbols = this.#symbols;
    // As in Valkey, not even `**` matches the empty string.
    if (subject === '' && symbols[0] === STAR) return symbols[1] === END;
    const classes = this.#classes;
    let next = 0;
    let afterStar = -1;
    let starEnd = 0;
    let [at, steps] = [0, 0];
    while (at < subject.length) {
      if (++steps % REPORTED_STEPS === 0) onSteps?.(REPORTED_STEPS);
      const symbol = symbols[next]!;
      const byte = subject.charCodeAt(at);
      if (symbol === STAR) {
        afterStar = ++next;
        starEnd = at;
        if (symbols[next] === END) at = subject.length;
      } else if (
        symbol === byte ||
        symbol === ANY ||
        (symbol >= FIRST_CLASS && classes[symbol - FIRST_CLASS]![byte] === 1)
      ) {
        next++;
        at++;
      } else if (afterStar < 0) {
        break;
      } else {
        next = afterStar;
        at = ++starEnd;
      }
    }
    for (; symbols[next] === STAR; steps++) next++;
    onSteps?.(steps % REPORTED_STEPS);
    return at === subject.length && symbols[next] === END;
  }
}
