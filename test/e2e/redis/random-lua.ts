/** Generates calls of Lua's libraries for the differential test. Most are valid, and many use numbers beyond 32 bits. */
import type { SeededRandom } from '../../../src/seeded-random.ts';

export const LUA_LIBRARIES = ['struct', 'cjson', 'cmsgpack', 'bit', 'string', 'table', 'math', 'base'] as const;

const words = (text: string): string[] => text.trim().split(/\s+/);

const SMALL = words('0 1 1 2 2 3 4 5 8 31 32 -1 -2 -7 1.5 2.5 -0.5');
/** Casting a number beyond 64 bits to an integer is undefined in C, so Valkey's result would depend on its processor. */
const LARGE =
  words(`127 128 255 256 -128 -129 32768 65535 65536 -32769 2^31-1 2^31 -2^31 -2^31-1 2^32-1 2^32 2^32+2 -2^32
  1798608000123 -1798608000123 1798608000123.75 1e14 1e15 2^53-1 2^53 -2^53 2^62+2^10 -2^63`);
const FLOATS = words('0.1 1/3 -1e-7 123456.789 1e100 -1e308 5e-324 2^63 2^64 math.huge -math.huge');
const STRINGS = words(String.raw`'' 'a' 'hi' 'Hello,\32World' '12' '-3.5' '0x1F' '\0' 'a\0b' '\255\128' '\195\169'
  'a/b"c\\' '\r\n\t\127' 'k=v;x=12' '(a(b))%' ('x'):rep(32) ('ab'):rep(130)`);
const WRONG = words(`nil true {} 'x' '7' 7`);
const PATTERN_ITEMS = words(
  'a b l . .- .* %a+ %d+ %s* %w? %p %x %u %c %z [a-l] [^=;]+ (%w+) (.) () %b() %f[%w] ^ $ %1 [ %',
);
const JSON_ATOMS =
  words(String.raw`0 -0 1 -1.5 1e3 1E-2 4294967296 1798608000123 9007199254740993 1e999 0x10 01 +1 .5 1. inf true
  false null nul "" "a" "\n\/" "\u00e9" "\u0000" "\ud83d\ude00" "\ud83d" "\x" "a [] {} [1,] {1:2}`);
/** The first bytes of MessagePack's numbers, and the number of bytes that follow. */
const PACKED_NUMBERS = [
  [0xca, 4],
  [0xcb, 8],
  ...[1, 2, 4, 8].flatMap((bytes, i) => [
    [0xcc + i, bytes],
    [0xd0 + i, bytes],
  ]),
] as [number, number][];

const literal = (bytes: Iterable<number>): string => `'${Array.from(bytes, (byte) => `\\${byte}`).join('')}'`;

/** Returns a script that replies with all results of the expression, as text that keeps their types and digits. */
export const scriptFor = (expression: string): string => `
local function show(value)
  if type(value) == 'number' then return value ~= value and 'nan' or string.format('%.17g', value) end
  if type(value) == 'string' then return '"' .. value .. '"' end
  if type(value) ~= 'table' then return value == cjson.null and 'null' or tostring(value) end
  local fields = {}
  for key, field in pairs(value) do fields[#fields + 1] = show(key) .. '=' .. show(field) end
  table.sort(fields)
  return '{' .. table.concat(fields, ' ') .. '}'
end
local function all(...) return select('#', ...) .. show({...}) end
return all(${expression})`;

/** Each public method returns an expression that calls the library of its name. */
export class RandomLua {
  readonly #random: SeededRandom;

  constructor(random: SeededRandom) {
    this.#random = random;
  }

  struct(): string {
    const integer = () => this.#pick(words('b B h H i I l L l L T i1 I2 i3 I4 i5 I6 i7 i8 I8 I16'));
    const fields = this.#several(1, 4, () =>
      this.#either<string[]>(
        () => [integer(), this.#integer()],
        () => [integer(), this.#integer()],
        () => [this.#pick(['f', 'd']), this.#number()],
        () => [this.#pick(['s', 's', 'c', 'c2']), this.#string()],
        () => ['cc0', this.#string(), this.#string()],
        (text = this.#string()) => [
          `${this.#pick([integer(), 'L', 'd'])}${this.#pick(['', '', ' ', 'x'])}c0`,
          `#${text}`,
          text,
        ],
        () => [
          this.#random.chance(0.9)
            ? this.#pick(['>', '<', ' ', 'x', '!', '!4'])
            : this.#pick(words('= !3 i33 q L2 \\0')),
        ],
      ),
    );
    const format = `'${this.#pick(['', '', '>', '<', '!', '>!2'])}${fields.map(([option]) => option).join('')}'`;
    const packed = this.#call('struct.pack', format, ...fields.flatMap(([, ...values]) => values));
    return this.#either(
      () => packed,
      () => this.#call('struct.unpack', format, packed),
      () => this.#call('struct.unpack', format, `'12345678' .. ${packed}`, this.#pick(['9', '9', '9', '0', '99'])),
      () =>
        this.#call(
          'struct.unpack',
          `'${this.#pick(['<', '>', '!'])}${integer()}${integer()}'`,
          literal(this.#random.bytes(20)),
          this.#pick(['1', '2']),
        ),
      () => this.#call('struct.size', format),
    );
  }

  cjson(): string {
    const json = (depth: number): string =>
      depth === 0 || this.#random.chance(0.5)
        ? this.#pick(JSON_ATOMS)
        : this.#either(
            () => `[${this.#several(1, 3, () => json(depth - 1))}]`,
            () => `{"k": ${json(depth - 1)}}`,
          );
    return this.#either(
      () => this.#call('cjson.encode', this.#value()),
      () => `cjson.decode(cjson.encode({a = ${this.#value()}, b = ${this.#value()}}))`,
      () => this.#call('cjson.decode', `[=[${json(2)} ]=]`),
      () => `cjson.encode(cjson.decode([=[${json(2)} ]=]))`,
    );
  }

  cmsgpack(): string {
    const packed = this.#call('cmsgpack.pack', ...this.#several(1, 3, () => this.#value()));
    const [type, bytes] = this.#pick(PACKED_NUMBERS);
    const number = this.#random.bytes(bytes);
    // Valkey wrongly unpacks an unsigned integer from 2^63 on as a negative number.
    if (type === 0xcf) number[0]! &= 0x7f;
    const offset = this.#pick(['0', '0', '0', '-1', '9999']);
    return this.#either(
      () => packed,
      () => this.#call('cmsgpack.unpack', packed),
      () => `cmsgpack.unpack(${packed}:sub(1, -2))`,
      () => this.#call('cmsgpack.unpack', literal([type, ...number])),
      () => this.#call('cmsgpack.unpack_one', packed, offset),
      () => this.#call('cmsgpack.unpack_limit', packed, this.#pick(SMALL), offset),
    );
  }

  bit(): string {
    return this.#callOf(
      'bit.',
      'tobit:n bnot:n bswap:n tohex:n tohex:ni band:nn bor:nnn bxor:nn lshift:ni rshift:ni arshift:ni rol:ni ror:ni',
    );
  }

  string(): string {
    const kind = this.#pick([...'ddiuoxXceEfgGqs']);
    const options =
      this.#pick(['', '', '-', '+', ' ', '#', '0']) +
      this.#pick(['', '', '3', '20']) +
      this.#pick(['', '', '.0', '.3', '.14']);
    const argument = /[qs]/.test(kind)
      ? this.#pick([this.#string(), this.#number()])
      : /[efg]/i.test(kind)
        ? this.#number()
        : kind === 'c'
          ? this.#pick(SMALL)
          : this.#integer();
    return this.#either(
      () => this.#call('string.format', `'%%<%${options}${kind}>'`, argument),
      () => `('%s %${options}${kind}'):format(${this.#string()}, ${argument})`,
      () =>
        this.#callOf('string.', 'byte:s byte:sii char:kk len:s len:n lower:s upper:s reverse:s rep:sk sub:si sub:sii'),
      () => this.#callOf('string.', 'find:sp find:spi find:sskv match:sp match:spi gsub:sps gsub:spnk gsub:spt'),
      () => `${this.#callOf('string.', 'gmatch:sp')}()`,
    );
  }

  table(): string {
    const call = this.#callOf(
      'table.',
      'concat:T concat:Ts concat:Tskk insert:Tv insert:Tkv remove:T remove:Tk sort:T maxn:T maxn:t getn:T',
    );
    const element = this.#pick([() => this.#number(), () => this.#string()]);
    return `(function(T) return T, ${call} end)({${this.#several(0, 6, element)}})`;
  }

  math(): string {
    return this.#either(
      () =>
        this.#callOf('math.', 'abs:n ceil:n floor:n fmod:nn modf:n frexp:n ldexp:nk max:nnn min:nn sqrt:n deg:n rad:n'),
      // C libraries round the last digit of these differently.
      () =>
        `tonumber(('%.12g'):format(${this.#callOf('math.', 'exp:n log:n log10:n pow:nn sin:n cos:n tan:n asin:n acos:n atan:n atan2:nn sinh:n cosh:n tanh:n')}))`,
      // The bounds must fit in 32 bits on both servers.
      () => `type(${this.#callOf('math.', 'random: random:k random:kk')})`,
      () => `(${this.#number()}) ${this.#pick([...'+-*/%', '..'])} (${this.#number()})`,
    );
  }

  base(): string {
    const digits = this.#pick(
      words(
        '0 10 777 ff 0xff zz -1 -ff +7 1e3 1.5 ffffffff 100000000 -ffffffff -100000000 1798608000123 0x1fffffffff ffffffffffffffffff inf',
      ),
    );
    return this.#either(
      () =>
        this.#call(
          'tonumber',
          `'${this.#pick(['', ' '])}${digits}'`,
          ...this.#several(0, 1, () => this.#pick(words('2 8 10 16 16 36 37'))),
        ),
      () => this.#callOf('', 'tonumber:v type:v unpack:t unpack:tkk select:kvvv rawget:tn rawequal:vv'),
      () => `tostring(${this.#number()})`,
    );
  }

  /** @param signatures names of functions, each with one letter per argument */
  #callOf(prefix: string, signatures: string): string {
    const generators: Record<string, () => string> = {
      k: () => this.#pick(SMALL),
      i: () => this.#integer(),
      n: () => this.#number(),
      s: () => this.#string(),
      p: () => `'${this.#several(1, 3, () => this.#pick(PATTERN_ITEMS)).join('')}'`,
      t: () => this.#table(1),
      v: () => this.#value(),
      T: () => 'T',
    };
    const [name, letters] = this.#pick(words(signatures)).split(':');
    return this.#call(prefix + name, ...[...letters!].map((letter) => generators[letter]!()));
  }

  /** Sometimes omits the last argument, or gives one the wrong type. */
  #call(name: string, ...args: string[]): string {
    if (this.#random.chance(0.03)) args.pop();
    return `${name}(${args.map((arg) => (this.#random.chance(0.02) ? this.#pick(WRONG) : arg)).join(', ')})`;
  }

  #value(depth = 2): string {
    if (depth > 0 && this.#random.chance(0.4)) return this.#table(depth - 1);
    return this.#pick([this.#number(), this.#number(), this.#string(), this.#pick(words('true false nil cjson.null'))]);
  }

  /** An array, or a table with one field, because the order of fields is unspecified. */
  #table(depth: number): string {
    return this.#either(
      () => `{${this.#several(0, 4, () => this.#value(depth))}}`,
      () => `{[${this.#pick([this.#string(), this.#integer()])}] = ${this.#value(depth)}}`,
    );
  }

  #integer(): string {
    return this.#pick(this.#pick([SMALL, LARGE]));
  }

  #number(): string {
    return this.#pick(this.#pick([SMALL, LARGE, FLOATS]));
  }

  #string(): string {
    return this.#pick(STRINGS);
  }

  #pick<T>(choices: readonly T[]): T {
    return this.#random.pick(choices);
  }

  #either<T = string>(...generators: (() => T)[]): T {
    return this.#pick(generators)();
  }

  #several<T>(min: number, max: number, generate: () => T): T[] {
    return Array.from({ length: this.#random.int(min, max) }, () => generate());
  }
}
