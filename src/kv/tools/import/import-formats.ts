/** Parses the inputs of `quorate import` as streams. Every error names its position in the input. */
import { JSONParser, TokenType } from '@streamparser/json';
import * as z from 'zod';
import { expiryTimeFault } from '../../api/data/expiry-time.ts';
import { keyFields, valueFields } from '../../api/data/ops.ts';
import { parseStamp, stampFault } from '../../api/format/log-stamp.ts';
import { CONTENT_TYPE, MAX_EXPIRES_AT_MS, MAX_KEY_BYTES } from '../../api/limits/cluster-limits.ts';
import { decodeText } from '../../api/text/base64.ts';
import { parseJsonText } from '../../api/text/json.ts';
import { decodeUtf8, decodeUtf8Stream } from '../../api/text/utf8.ts';
import { ExportTally } from './export-marks.ts';
import type { Item } from './items.ts';
import type { SkippedKeys } from './skipped-keys.ts';

export interface InputItem extends Item {
  /** Such as `line 7`. */
  readonly position: string;
}

interface ReadOptions {
  /** Accepts an export or a dump that lacks keys. */
  readonly partial?: boolean;
  /** Returns false for an item to leave out. It may throw. */
  readonly isSupported?: (item: InputItem) => boolean;
}

const NEWLINE = 0x0a;
const MAX_LINE_BYTES = 128 * 1024 * 1024;

/** Strict, because ignoring a misspelled `encoding` would store the wrong bytes. */
const lineSchema = z.strictObject({
  ...keyFields,
  ...valueFields,
  content_type: z.string().trim().regex(CONTENT_TYPE, 'must be at most 256 visible ASCII characters').nullish(),
  expires_in: z.int().min(0).max(MAX_EXPIRES_AT_MS).nullish(),
  expires_at: z.number().nullish(),
  lease: z.string().nullish(),
  revision: z.unknown().optional(),
  version: z.unknown().optional(),
  log_stamp: z.string().nullish(),
  export_mark: z.uint32().nullish(),
  export_end: z.object({ lines: z.int().min(1), marks: z.uint32() }).nullish(),
});

/** etcd omits empty values. Its JSON gateway writes numbers as strings. */
const etcdSchema = z.object({ key: z.string(), value: z.string().optional(), lease: z.unknown().optional() });

/** An expired lease has the TTL -1, and a lease without keys has null. */
const etcdLeaseSchema = z.object({ ttl: z.int(), keys: z.array(z.string()).nullable() });
const KEY_BYTES_SHOWN = 100;

function validate<T>(schema: z.ZodType<T>, json: unknown, position: string): T {
  const parsed = schema.safeParse(json);
  if (parsed.success) return parsed.data;
  const { path, message } = parsed.error.issues[0]!;
  throw new Error([position, ...path, message].join(': '));
}

function itemOf(fields: z.output<typeof lineSchema>, position: string): InputItem {
  const { key_encoding: keyEncoding = 'utf8', encoding = 'utf8', expires_in: expiresInMs = null } = fields;
  const key = decodeText(fields.key, keyEncoding);
  const value = decodeText(fields.value, encoding);
  if (key === null) throw new Error(`${position}: key: is not valid ${keyEncoding}`);
  if (value === null) throw new Error(`${position}: value: is not valid ${encoding}`);
  if (key.length === 0) throw new Error(`${position}: key: must be 1 to ${MAX_KEY_BYTES} bytes`);
  const contentType = fields.content_type ?? null;
  const expiresAtMs = fields.expires_at ?? null;
  const logStamp = fields.log_stamp ?? undefined;
  if (logStamp !== undefined) {
    const stamp = parseStamp(logStamp);
    const fault =
      stamp === null ? 'is not a stamp' : stampFault(key, value, stamp, (expiresInMs ?? expiresAtMs) !== null);
    if (fault !== null) throw new Error(`${position}: log_stamp: ${fault}`);
  }
  const revision = typeof fields.revision === 'string' ? fields.revision : undefined;
  const item = {
    key,
    value,
    contentType,
    expiresInMs: expiresInMs === 0 ? 1 : expiresInMs,
    position,
    logStamp,
    revision,
  };
  if (expiresAtMs === null) return item;
  const fault = expiresInMs === null ? expiryTimeFault(expiresAtMs) : 'cannot be combined with expires_in';
  if (fault !== null) throw new Error(`${position}: expires_at: ${fault}`);
  return { ...item, expiresAtMs };
}

type Line = readonly [position: string, bytes: Buffer, isLast?: true];

/**
 * Yields the lines that end in each chunk. `node:readline` would replace invalid UTF-8 silently, and has no limit on
 * the length of a line.
 */
async function* splitLines(input: AsyncIterable<Buffer>): AsyncGenerator<Line[]> {
  let number = 1;
  let parts: Buffer[] = [];
  let lineBytes = 0;
  for await (const chunk of input) {
    const lines: Line[] = [];
    let start = 0;
    for (let end = chunk.indexOf(NEWLINE); end >= 0; end = chunk.indexOf(NEWLINE, start)) {
      const tail = chunk.subarray(start, end);
      lines.push([`line ${number++}`, parts.length === 0 ? tail : Buffer.concat([...parts, tail])]);
      start = end + 1;
      parts = [];
      lineBytes = 0;
    }
    yield lines;
    parts.push(chunk.subarray(start));
    lineBytes += chunk.length - start;
    if (lineBytes > MAX_LINE_BYTES) throw new Error(`line ${number}: is longer than ${MAX_LINE_BYTES} bytes`);
  }
  yield [[`line ${number}`, Buffer.concat(parts), true]];
}

/** Recognizes other forms of JSON by their first line, for which "is not valid JSON" would be misleading. */
function otherForm(text: string, isLast: boolean): string | null {
  if (text.startsWith('[')) return "begins a JSON array; write one object per line, as with jq -c '.[]'";
  if (text !== '{' || isLast) return null;
  return 'begins an object of several lines; write one object per line, as with jq -c, or add --format etcd for a dump of etcd';
}

/**
 * Reads one list item per line, as `quorate export` writes them. Skips blank lines, and items with a lease, which would
 * become permanent without it.
 * @param tally receives the marks of an export's lines
 * @throws at the end, unless `partial` is set, if the input is empty or an export in it is not whole
 */
export async function* readJsonLines(
  input: AsyncIterable<Buffer>,
  skipped: SkippedKeys,
  { partial = false, isSupported = () => true, tally = new ExportTally() }: ReadOptions & { tally?: ExportTally } = {},
): AsyncGenerator<InputItem> {
  let isEmpty = true;
  for await (const lines of splitLines(input)) {
    for (const [position, line, isLast = false] of lines) {
      const text = decodeUtf8(line, position).trim();
      if (text.startsWith('{"header":')) throw new Error(`${position}: is the output of etcdctl; add --format etcd`);
      if (text === '') continue;
      const form = isEmpty ? otherForm(text, isLast) : null;
      if (form !== null) throw new Error(`${position}: ${form}`);
      isEmpty = false;
      const json = isLast ? parseLastLine(text, position) : parseJsonText(text, position);
      const fields = validate(lineSchema, json, position);
      if (typeof fields.export_mark === 'number') tally.addLine(fields.export_mark);
      if (fields.export_end) tally.addEnd(fields.export_end);
      const item = itemOf(fields, position);
      if (fields.lease) skipped.add('lease', item.key);
      else if (isSupported(item)) yield item;
    }
  }
  if (partial) return;
  if (isEmpty)
    throw new Error(
      'the input is empty, as after an export that failed or found no keys; to accept that, add --partial',
    );
  if (tally.fault !== null) throw new Error(`the export is incomplete: ${tally.fault}; to accept that, add --partial`);
}

/** An export that has failed or was interrupted ends within a line. */
function parseLastLine(text: string, position: string): unknown {
  try {
    return parseJsonText(text, position);
  } catch (error) {
    throw new Error(`${(error as Error).message}; the input ends within this line, so it may be incomplete`);
  }
}

/**
 * The JSON parser drops U+FEFF within strings, also if it is escaped, so damaged base64 would pass as valid. This
 * replaces it with U+FFFD, which the parser keeps.
 */
async function* withoutByteOrderMarks(texts: AsyncIterable<string>): AsyncGenerator<string> {
  let openEscape = '';
  for await (const next of texts) {
    const text = openEscape + next;
    openEscape = /\\(?:u\w{0,3})?$/.exec(text.slice(-5))?.[0] ?? '';
    yield text
      .slice(0, text.length - openEscape.length)
      .replaceAll('\ufeff', '\ufffd')
      .replaceAll(/\\ufeff/gi, '\\ufffd');
  }
  yield openEscape;
}

const NOT_A_DUMP = "the input is not the output of 'etcdctl get -w json'";
const RANGE_FIELDS: readonly string[] = ['header', 'kvs', 'more', 'count'];

/**
 * All responses of etcd have a `header`, and an empty range has nothing else. Unless other fields were rejected, the
 * response to a transaction or a deletion would pass as an empty dump.
 * @param start the first token of the field's value
 */
function rangeFieldFault(name: string, start: TokenType): string | null {
  if (!RANGE_FIELDS.includes(name))
    return `it has the field ${JSON.stringify(name.slice(0, KEY_BYTES_SHOWN))}, which the response for a range lacks`;
  return name !== 'kvs' || start === TokenType.LEFT_BRACKET || start === TokenType.NULL ? null : 'kvs is not a list';
}

/** Yields, for each chunk, the elements of `kvs` under their indexes, and `header`, `more` and `count` under their names. */
async function* etcdMembers(
  input: AsyncIterable<Buffer>,
): AsyncGenerator<(readonly [name: unknown, value: unknown])[]> {
  const parser = new JSONParser({ paths: ['$.header', '$.kvs.*', '$.more', '$.count'], keepStack: false });
  const members: (readonly [unknown, unknown])[] = [];
  let isMalformed = false;
  let isFromEtcd = false;
  let entries = 0;
  // The outermost fields are checked by their tokens, because the path `$.*` would keep all of `kvs` in memory.
  let fieldFault: string | null = null;
  let depth = 0;
  let name = '';
  let followsColon = false;
  parser.onToken = ({ token, value }) => {
    if (depth === 1) {
      if (followsColon) fieldFault ??= rangeFieldFault(name, token);
      else if (token === TokenType.STRING) name = String(value);
      followsColon = token === TokenType.COLON;
    }
    if (token === TokenType.LEFT_BRACE || token === TokenType.LEFT_BRACKET) depth++;
    else if (token === TokenType.RIGHT_BRACE || token === TokenType.RIGHT_BRACKET) depth--;
  };
  parser.onValue = ({ key, value }) => {
    members.push([key, value]);
    isFromEtcd ||= key === 'header' || typeof key === 'number';
    if (typeof key === 'number') entries++;
  };
  parser.onError = () => {
    isMalformed = true;
  };
  for await (const text of withoutByteOrderMarks(decodeUtf8Stream(input, 'the input'))) {
    parser.write(text);
    if (fieldFault !== null) throw new Error(`${NOT_A_DUMP}: ${fieldFault}`);
    yield members.splice(0);
    if (isMalformed) break;
  }
  if (!isFromEtcd) throw new Error(NOT_A_DUMP);
  if (isMalformed || !parser.isEnded) throw new Error(`entry ${entries + 1}: is truncated or not valid JSON`);
}

/**
 * Reads the output of `etcdctl lease timetolive --keys -w json`, one lease per line. Returns the remaining milliseconds
 * by key, in base64.
 */
export async function readEtcdTtls(input: AsyncIterable<Buffer>): Promise<Map<string, number>> {
  const ttls = new Map<string, number>();
  for await (const lines of splitLines(input)) {
    for (const [lineNumber, line] of lines) {
      const position = `--etcd-leases: ${lineNumber}`;
      const text = decodeUtf8(line, position).trim();
      if (text === '') continue;
      const { ttl, keys } = validate(etcdLeaseSchema, parseJsonText(text, position), position);
      // etcd rounds down to seconds, and no key may expire early.
      if (ttl >= 0) for (const key of keys ?? []) ttls.set(key, (ttl + 1) * 1_000);
    }
  }
  return ttls;
}

/** What a dump has turned out to hold, and what etcd has stated about it. */
interface EtcdTotals {
  entries: number;
  values: number;
  /** The number of keys in the requested range. */
  count: number;
  more: boolean;
}

function checkComplete({ entries, values, count, more }: EtcdTotals, partial: boolean): void {
  if (!partial && (more || count > entries)) {
    const held = count > entries ? `${entries} of etcd's ${count} keys` : "only a part of etcd's keys";
    throw new Error(
      `the dump is incomplete: it has ${held}; run etcdctl without --limit and --count-only, or add --partial`,
    );
  }
  // A dump whose values are all empty looks the same, but guessing wrongly would erase the value of every key.
  if (entries > 0 && values === 0) {
    throw new Error(
      'the dump has no values; run etcdctl without --keys-only or, if all values are really empty, add "value":"" to an entry',
    );
  }
}

/**
 * Reads the output of `etcdctl get --prefix -w json`, which is one JSON document of any size. Only its end shows whether
 * it is complete, so store nothing until this has returned.
 * @param ttls the result of `readEtcdTtls`. Keys with a lease are skipped unless they have a TTL there.
 */
export async function* readEtcd(
  input: AsyncIterable<Buffer>,
  skipped: SkippedKeys,
  ttls?: ReadonlyMap<string, number>,
  { partial = false, isSupported = () => true }: ReadOptions = {},
): AsyncGenerator<InputItem> {
  const totals: EtcdTotals = { entries: 0, values: 0, count: 0, more: false };
  for await (const members of etcdMembers(input)) {
    for (const [name, json] of members) {
      if (name === 'more') totals.more = json === true;
      if (name === 'count') totals.count = Number(json);
      if (typeof name !== 'number') continue;
      const entry = `entry ${++totals.entries}`;
      const { key, value, lease = 0 } = validate(etcdSchema, json, entry);
      if (value !== undefined) totals.values++;
      const ttlMs = Number(lease) === 0 ? null : ttls?.get(key);
      // The whole input is one line, in which nobody could find an entry by its number.
      const shown = Buffer.from(key, 'base64').toString('utf8', 0, KEY_BYTES_SHOWN);
      const fields = {
        key,
        key_encoding: 'base64',
        value: value ?? '',
        encoding: 'base64',
        expires_in: ttlMs,
      } as const;
      const item = itemOf(fields, shown === '' ? entry : `${entry} (${JSON.stringify(shown)})`);
      if (ttlMs === undefined) skipped.add('lease', item.key);
      else if (isSupported(item)) yield item;
    }
  }
  checkComplete(totals, partial);
}
