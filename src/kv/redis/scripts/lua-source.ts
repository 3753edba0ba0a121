/** Adapts a script's source to the runtime, by inserting text. Line numbers stay the same. */
import type { Bytes } from '../protocol/reply.ts';
import { REPLACED_GLOBALS, WRAPPED_LIBRARIES } from './lua-library.ts';

const LEXEME = new RegExp(
  [
    /(?:--)?\[(=*)\[.*?\]\1\]/,
    /--[^\r\n]*/,
    /"[^"\\]*(?:\\.[^"\\]*)*"/,
    /'[^'\\]*(?:\\.[^'\\]*)*'/,
    /\d[\w.]*|\w+|\.{2,3}|[=~<>]=|\S/,
  ]
    .map(({ source }) => source)
    .join('|'),
  'gs',
);
const KEYWORD =
  /^(and|break|do|else|elseif|end|false|for|function|if|in|local|nil|not|or|repeat|return|then|true|until|while)$/;
/** After these, `name =` declares a variable or a field. */
const BEFORE_DECLARATION = ['local', 'for', ',', ';', '{'];
/** The replaced functions that return exactly one value, so that parentheses around a call change nothing else. */
const ONE_RESULT = /^((redis|server)\.\w+|cjson\.encode|(cmsgpack|struct)\.pack)$/;
/** Limits the open brackets and insertions, each of which takes far more memory than its source. */
const MAX_RECORDS = 400_000;

/** A name or a parenthesis with its suffixes so far, such as `a.b(c)[d]`. */
interface Expression {
  readonly start: number;
  /** The lexeme before it. */
  readonly before: string;
  /** The dotted name so far, such as `redis.call`. A call or an index resets it. */
  path: string;
}

class Rewriter {
  /** The replaced globals that the script needs. The real ARGV is always hidden. */
  readonly needed = new Set(['ARGV']);
  readonly insertions: [at: number, text: string][] = [];
  readonly #seen = new Set<string>();
  /** For each open bracket, the expression that continues after it closes. */
  readonly #open: (Expression | null)[] = [];
  #expression: Expression | null = null;
  #previous = '';
  #previousAt = 0;

  add(lexeme: string, at: number): void {
    if (this.#open.length + this.insertions.length > MAX_RECORDS) throw new Error('not enough memory');
    if (/^[A-Za-z_]/.test(lexeme) && !KEYWORD.test(lexeme)) this.#addName(lexeme, at);
    else if (/^[([{]$/.test(lexeme)) this.#addOpening(lexeme, at);
    else if (/^[)\]}]$/.test(lexeme)) this.#addClosing(at);
    else if (!/^([.:]$|["'[])/.test(lexeme)) this.#endExpression(lexeme);
    if (this.#previous === '_G' && (lexeme === '.' || lexeme === '[')) this.needed.add('_G');
    // Their replacements are slower, and only matter to a script that uses a library as a value.
    if (lexeme !== '.' && WRAPPED_LIBRARIES.includes(this.#previous)) this.needed.add('next').add('pairs');
    this.#previous = lexeme;
    this.#previousAt = at;
  }

  #addName(name: string, at: number): void {
    const expression = this.#expression;
    if (expression === null || (this.#previous !== '.' && this.#previous !== ':')) {
      this.#expression = { start: at, before: this.#previous, path: name };
      if (REPLACED_GLOBALS.has(name) && !['_G', 'tonumber', 'next', 'pairs'].includes(name)) this.needed.add(name);
      if (REPLACED_GLOBALS.has(name) && ['local', 'for', 'function', ',', '('].includes(this.#previous))
        this.#seen.add(name);
      return;
    }
    expression.path = `${expression.path.slice(0, 16)}.${name}`;
    // String methods cannot be replaced, so `s:format(…)` becomes `__methods(s):format(…)`.
    if (name !== 'format' || this.#previous !== ':' || expression.before === 'function') return;
    this.needed.add('__methods');
    this.insertions.push([expression.start, ' __methods('], [this.#previousAt, ')']);
  }

  #addOpening(lexeme: string, at: number): void {
    if (lexeme === '(') this.#expression ??= { start: at, before: this.#previous, path: '' };
    this.#open.push(this.#expression);
    this.#expression = null;
  }

  #addClosing(at: number): void {
    const expression = this.#open.pop() ?? null;
    this.#expression = expression?.before === 'function' ? null : expression;
    if (expression === null) return;
    // Parentheses keep `return redis.call(…)` from being a tail call, whose errors would lack the script's line number.
    if (expression.before === 'return' && ONE_RESULT.test(expression.path))
      this.insertions.push([expression.start, '('], [at + 1, ')']);
    expression.path = '';
  }

  #endExpression(lexeme: string): void {
    const { path = '', before = '', start = 0 } = this.#expression ?? {};
    // `tonumber` is called often and differs from Valkey's only when given a base, so it is replaced only then.
    if (lexeme === ',' && this.#open.at(-1)?.path === 'tonumber') this.needed.add('tonumber');
    // Assigning to a global is an error, also if a local variable stands in for it.
    if (lexeme === '=' && REPLACED_GLOBALS.has(path) && !this.#seen.has(path) && !BEFORE_DECLARATION.includes(before))
      this.insertions.push([start, '_G.']);
    this.#expression = null;
  }
}

/** Declares the replaced globals as local variables, which it takes from the real ARGV. */
export function prepareSource(source: Bytes): Bytes {
  const rewriter = new Rewriter();
  for (const { 0: lexeme, index } of source.matchAll(LEXEME)) if (!lexeme.startsWith('--')) rewriter.add(lexeme, index);
  const names = [...rewriter.needed];
  let prepared = `local ${names}=${names.map((name) => `ARGV.${name}`)};`;
  let copied = 0;
  for (const [at, text] of rewriter.insertions.sort(([a], [b]) => a - b)) {
    prepared += source.slice(copied, at) + text;
    copied = at;
  }
  return prepared + source.slice(copied);
}
