/** Parses the inputs of `quorate import` as streams. Every error names its position in the input. */
import { isUtf8 } from 'node:buffer';
import { JSONParser } from '@streamparser/json';
import * as z from 'zod';
import { expiryTimeFault } from '../../api/data/expiry-time.js';
import { keyFields, valueFields } from '../../api/data/ops.js';
import { CONTENT_TYPE, MAX_EXPIRES_AT_MS, MAX_KEY_BYTES } from '../../api/limits/cluster-limits.js';
import { decodeText } from '../../api/text/base64.js';
import type { Item } from './bulk-writer.js';

export interface InputItem extends Item {
  /** Such as `line 7`. */
  readonly position: string;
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
});

/** etcd omits empty values. */
const etcdSchema = z.object({ key: z.string(), value: z.string().default(''), lease: z.unknown().optional() });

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
  if (key.length === 0 || key.length > MAX_KEY_BYTES) {
    throw new Error(`${position}: key: must be 1 to ${MAX_KEY_BYTES} bytes`);
  }
  const contentType = fields.content_type ?? null;
  const item = { key, value, contentType, expiresInMs: expiresInMs === 0 ? 1 : expiresInMs, position };
  const expiresAtMs = fields.expires_at ?? null;
  if (expiresAtMs === null) return item;
  const fault = expiresInMs === null ? expiryTimeFault(expiresAtMs) : 'cannot be combined with expires_in';
  if (fault !== null) throw new Error(`${position}: expires_at: ${fault}`);
  return { ...item, expiresAtMs };
}

/** `node:readline` would replace invalid UTF-8 silently, and has no limit on the length of a line. */
async function* splitLines(input: AsyncIterable<Buffer>): AsyncGenerator<readonly [position: string, line: Buffer]> {
  let number = 1;
  let parts: Buffer[] = [];
  let lineBytes = 0;
  for await (let chunk of input) {
    for (let end = chunk.indexOf(NEWLINE); end >= 0; end = chunk.indexOf(NEWLINE)) {
      yield [`line ${number++}`, Buffer.concat([...parts, chunk.subarray(0, end)])];
      chunk = chunk.subarray(end + 1);
      parts = [];
      lineBytes = 0;
    }
    parts.push(chunk);
    lineBytes += chunk.length;
    if (lineBytes > MAX_LINE_BYTES) throw new Error(`line ${number}: is longer than ${MAX_LINE_BYTES} bytes`);
  }
  yield [`line ${number}`, Buffer.concat(parts)];
}

function parseJson(text: string, position: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    // The parser's message would quote the data.
    throw new Error(`${position}: is not valid JSON`);
  }
}

/**
 * Reads one list item per line, as `quorate export` writes them. Skips blank lines, and items with a lease, which would
 * become permanent without it.
 */
export async function* readJsonLines(
  input: AsyncIterable<Buffer>,
  warn: (text: string) => void,
): AsyncGenerator<InputItem> {
  let leased = 0;
  for await (const [position, line] of splitLines(input)) {
    if (!isUtf8(line)) throw new Error(`${position}: is not valid UTF-8`);
    const text = line.toString().trim();
    if (text.startsWith('{"header":')) throw new Error(`${position}: is the output of etcdctl; add --format etcd`);
    if (text === '') continue;
    const fields = validate(lineSchema, parseJson(text, position), position);
    if (fields.lease) leased++;
    else yield itemOf(fields, position);
  }
  if (leased > 0) warn(`keys with a lease are not imported (${leased} found)`);
}

/** Yields the elements of `kvs` under their indexes, and the members `header` and `more` under their names. */
async function* etcdMembers(input: AsyncIterable<Buffer>): AsyncGenerator<readonly [name: unknown, value: unknown]> {
  const parser = new JSONParser({ paths: ['$.header', '$.kvs.*', '$.more'], keepStack: false });
  const members: (readonly [unknown, unknown])[] = [];
  let isMalformed = false;
  let isFromEtcd = false;
  let entries = 0;
  parser.onValue = ({ key, value }) => {
    members.push([key, value]);
    isFromEtcd = true;
    if (typeof key === 'number') entries++;
  };
  parser.onError = () => {
    isMalformed = true;
  };
  for await (const chunk of input) {
    parser.write(chunk);
    yield* members.splice(0);
    if (isMalformed) break;
  }
  if (!isFromEtcd) throw new Error("the input is not the output of 'etcdctl get -w json'");
  if (isMalformed || !parser.isEnded) throw new Error(`entry ${entries + 1}: is truncated or not valid JSON`);
}

/**
 * Reads the output of `etcdctl lease timetolive --keys -w json`, one lease per line. Returns the remaining milliseconds
 * by key, in base64.
 */
export async function readEtcdTtls(input: AsyncIterable<Buffer>): Promise<Map<string, number>> {
  const ttls = new Map<string, number>();
  for await (const [lineNumber, line] of splitLines(input)) {
    const text = line.toString().trim();
    if (text === '') continue;
    const position = `--etcd-leases: ${lineNumber}`;
    const { ttl, keys } = validate(etcdLeaseSchema, parseJson(text, position), position);
    // etcd rounds down to seconds, and no key may expire early.
    if (ttl >= 0) for (const key of keys ?? []) ttls.set(key, (ttl + 1) * 1_000);
  }
  return ttls;
}

/**
 * Reads the output of `etcdctl get --prefix -w json`, which is one JSON document of any size.
 * @param ttls the result of `readEtcdTtls`. Without it, keys with a lease do not expire.
 */
export async function* readEtcd(
  input: AsyncIterable<Buffer>,
  warn: (text: string) => void,
  ttls?: ReadonlyMap<string, number>,
): AsyncGenerator<InputItem> {
  let withoutTtl = 0;
  for await (const [name, json] of etcdMembers(input)) {
    if (name === 'more' && json === true) warn('etcd had more keys than this input holds; run etcdctl without --limit');
    if (typeof name !== 'number') continue;
    const position = `entry ${name + 1}`;
    const { key, value, lease } = validate(etcdSchema, json, position);
    const ttlMs = lease ? ttls?.get(key) : null;
    if (ttlMs === undefined) withoutTtl++;
    if (ttlMs === undefined && ttls !== undefined) continue;
    // The whole input is one line, in which nobody could find an entry by its number.
    const shown = Buffer.from(key, 'base64').toString('utf8', 0, KEY_BYTES_SHOWN);
    const fields = { key, key_encoding: 'base64', value, encoding: 'base64', expires_in: ttlMs } as const;
    yield itemOf(fields, shown === '' ? position : `${position} (${JSON.stringify(shown)})`);
  }
  if (withoutTtl === 0) return;
  warn(
    ttls === undefined
      ? `keys with an etcd lease do not expire, because the input has no TTLs (${withoutTtl} found); add --etcd-leases`
      : `keys whose lease has ended, or was listed without --keys, are not imported (${withoutTtl} found)`,
  );
}
