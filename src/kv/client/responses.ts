/** Decodes successful responses. A malformed one throws `QuorateError` with code `internal`. */

import type { OpName, OpResult } from '../api/index.ts';
import type { CallResponse } from './calls/call.ts';
import { QuorateError, revisionOf } from './errors.ts';
import type { HttpResponse } from './transport/http-send.ts';
import type { GetResult, ListedKey, ListedPage, OperationResults } from './types.ts';

type Fields = Readonly<Record<string, unknown>>;

export function malformed(what: string): QuorateError {
  return new QuorateError({ code: 'internal', status: 200, detail: `malformed response: ${what}` });
}

const isFields = (value: unknown): value is Fields =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

const readJson = (response: HttpResponse): Fields => parseFields(response.body.toString());

export function parseFields(json: string): Fields {
  let body: unknown;
  try {
    body = JSON.parse(json);
  } catch {
    throw malformed('not JSON');
  }
  if (!isFields(body)) throw malformed('not a JSON object');
  return body;
}

function text(fields: Fields, name: string): string {
  const value = fields[name];
  if (typeof value !== 'string') throw malformed(`${name} is not a string`);
  return value;
}

function number(fields: Fields, name: string): number {
  const value = fields[name];
  if (typeof value !== 'number') throw malformed(`${name} is not a number`);
  return value;
}

function bytes(fields: Fields, name: string, encodingName: string): Buffer {
  const encoding = fields[encodingName];
  if (encoding !== 'utf8' && encoding !== 'base64') throw malformed(`unknown encoding in ${encodingName}`);
  return Buffer.from(text(fields, name), encoding);
}

const written = (fields: Fields) => ({ revision: text(fields, 'revision'), version: number(fields, 'version') });
const expiry = (fields: Fields) => ({
  expiresInMs: fields['expires_in'] === undefined ? null : number(fields, 'expires_in'),
});

const leaseOf = (lease: unknown) => (typeof lease === 'string' ? { lease } : undefined);

/** A single write's response has the same fields as its result in a batch or a transaction. */
const DECODERS: { [Op in OpName]: (fields: Fields, status: unknown) => OperationResults[Op] } = {
  get: (fields) => ({
    value: bytes(fields, 'value', 'encoding'),
    contentType: text(fields, 'content_type'),
    ...written(fields),
    shard: text(fields, 'shard'),
    ...expiry(fields),
    ...leaseOf(fields['lease']),
  }),
  put: (fields, status) => ({ created: status === 201, ...written(fields), shard: text(fields, 'shard') }),
  delete: (fields) => ({ revision: text(fields, 'revision') }),
  incr: (fields) => ({ value: BigInt(text(fields, 'value')), ...written(fields), ...expiry(fields) }),
  touch: written,
  append: (fields) => ({ position: text(fields, 'position'), ...readRemoval(fields) }),
};

export function readOperation<Op extends keyof OperationResults>(op: Op, response: CallResponse): OperationResults[Op] {
  if (op === 'get' && response.result === undefined) return readFound(response) as OperationResults[Op];
  return DECODERS[op](response.result ?? readJson(response), response.status);
}

/** Decodes one result of a transaction. */
export function readResult(op: keyof OperationResults, result: unknown): OperationResults[typeof op] {
  if (!isFields(result)) throw malformed('missing result');
  return result['status'] === 404 ? null : DECODERS[op](result, result['status']);
}

/** Returns the results of a batch of `count` operations. */
export function readResults(response: HttpResponse, count: number): readonly OpResult[] {
  const { results } = readJson(response);
  if (!Array.isArray(results) || results.length !== count) throw malformed(`expected ${count} results`);
  return results;
}

export const readRemoval = (item: Fields) => ({
  key: bytes(item, 'key', 'key_encoding'),
  revision: text(item, 'revision'),
});

function readFound(response: HttpResponse): GetResult {
  const { headers, body } = response;
  const revision = revisionOf(response);
  if (revision === null) throw malformed('missing ETag');
  const expires = headers['x-quorate-expires-in'];
  return {
    value: body,
    contentType: headers['content-type'] ?? 'application/octet-stream',
    revision,
    version: Number(headers['x-quorate-version']),
    shard: headers['x-quorate-shard'] ?? '',
    expiresInMs: expires === undefined ? null : Number(expires),
    ...leaseOf(headers['x-quorate-lease']),
  };
}

/** Decodes what a listed key and the entry of a log have in common. */
export function readValue(item: Fields): Omit<ListedKey, 'key'> {
  const contentType = item['content_type'];
  const expires = item['expires_in'];
  return {
    value: item['value'] === undefined ? null : bytes(item, 'value', 'encoding'),
    revision: text(item, 'revision'),
    version: number(item, 'version'),
    contentType: typeof contentType === 'string' ? contentType : null,
    expiresInMs: typeof expires === 'number' ? expires : null,
  };
}

export function readItem(item: unknown): ListedKey {
  if (!isFields(item)) throw malformed('item is not an object');
  const { value, revision, version, contentType, expiresInMs } = readValue(item);
  const listed = { key: bytes(item, 'key', 'key_encoding'), value, revision, version, contentType, expiresInMs };
  const { lease, log_stamp: logStamp } = item;
  if (typeof logStamp === 'string') return Object.assign(listed, { logStamp });
  return typeof lease === 'string' ? Object.assign(listed, { lease }) : listed;
}

/** @param onSnapshot receives the id of the snapshot that the page was read in, if any */
export function readPage(response: HttpResponse, onSnapshot?: (id: string) => void): ListedPage {
  const body = readJson(response);
  const { items, prefixes, cursor, fingerprint, snapshot } = body;
  if (!Array.isArray(items)) throw malformed('missing items');
  if (cursor !== undefined && cursor !== null && typeof cursor !== 'string') throw malformed('cursor is not a string');
  const folderOf = (prefix: unknown): Buffer => bytes({ ...body, prefix }, 'prefix', 'prefix_encoding');
  const page = {
    items: items.map(readItem),
    ...(Array.isArray(prefixes) && { prefixes: prefixes.map(folderOf) }),
    cursor: cursor ?? null,
    ...(typeof fingerprint === 'string' && { fingerprint }),
  };
  if (typeof snapshot === 'string') onSnapshot?.(snapshot);
  return page;
}

/** Decodes a JSON response, checking only that `field` is present. */
export function readView<T>(response: HttpResponse, field?: keyof T & string): T {
  const body = readJson(response);
  if (field !== undefined && body[field] === undefined) throw malformed(`missing ${field}`);
  return body as T;
}
