/**
 * Defines the HTTP operations on `/v1/kv/{key}` and renders their outcomes (see docs/api.md). Routing, the `Allow`
 * header, metric labels and the OpenAPI document derive from `KEY_OPERATIONS`.
 */

import * as z from 'zod';
import { component, keyEncoding } from '../../api/admin/schemas.js';
import type { KvOutcome } from '../../api/index.js';
import { duration, enc, json, timeout } from '../server/openapi-parts.js';
import { matchesRevision } from '../server/request-headers.js';
import { EMPTY_BODY, epochText, type HttpResponse, jsonResponse, problemResponse } from '../server/response.js';
import { keyMembers } from './key-text.js';
import { createHeadParser, idempotencyOf, type KeyOperation, type KvHead } from './request.js';

export const keyFields = {
  key: z.string(),
  key_encoding: keyEncoding,
  revision: z
    .string()
    .regex(/^[0-9]+$/)
    .describe('A string, because it may exceed 2^53'),
};
const stored = component('Stored', { ...keyFields, version: z.int(), shard: z.string() });
const deleted = component('Deleted', { ...keyFields, deleted: z.literal(true) });
const NOT_MODIFIED = { description: 'If-None-Match matches' };

export const READ_QUERY = {
  enc,
  timeout,
  consistency: z.enum(['linearizable', 'stale']).default('linearizable'),
  max_staleness: duration.describe('Maximum staleness, with consistency=stale'),
};

const get: KeyOperation = {
  method: 'GET',
  name: 'get',
  summary: 'Read a key',
  isWrite: false,
  query: READ_QUERY,
  responses: () => ({
    200: { description: 'The value, with its stored Content-Type', content: { '*/*': {} } },
    304: NOT_MODIFIED,
  }),
  request: ({ key, consistency, maxStalenessMs }) => ({ kind: 'get', key, consistency, maxStalenessMs }),
};

export const KEY_OPERATIONS: readonly KeyOperation[] = [
  get,
  {
    ...get,
    method: 'HEAD',
    name: 'head',
    summary: "Read a key's metadata",
    responses: () => ({ 200: { description: 'The key exists' }, 304: NOT_MODIFIED }),
  },
  {
    method: 'PUT',
    name: 'put',
    summary: 'Store a value',
    isWrite: true,
    hasBody: true,
    query: { enc, timeout, ttl: duration.describe('Time to live; default: no expiry') },
    responses: () => ({ 200: json('Replaced', stored), 201: json('Created', stored) }),
    request(head, value) {
      const { key, contentType, ttlMs, condition } = head;
      return { kind: 'put', key, value, contentType, ttlMs, condition, idempotency: idempotencyOf(head, value) };
    },
  },
  {
    method: 'DELETE',
    name: 'delete',
    summary: 'Delete a key',
    isWrite: true,
    query: { enc, timeout },
    responses: () => ({ 200: json('Deleted', deleted) }),
    request(head) {
      return { kind: 'delete', key: head.key, condition: head.condition, idempotency: idempotencyOf(head, '') };
    },
  },
];

export const parseKvHead = createHeadParser(KEY_OPERATIONS);

/** Content types that browsers hand to a viewer or split into parts, where the sandbox may not apply. */
const DOWNLOAD_ONLY = /pdf|multipart|rfc822/i;

export function renderKvOutcome(head: KvHead, outcome: KvOutcome, epoch: number): HttpResponse {
  switch (outcome.kind) {
    case 'found':
      return renderFound(head, outcome, epoch);
    case 'stored':
      return renderStored(head, outcome, epoch);
    case 'deleted':
      return jsonResponse(200, `{${keyMembers(head.key)},"revision":"${outcome.revision}","deleted":true}`, epoch);
    case 'missing':
      return problemResponse({ code: 'key_not_found', detail: 'there is no such key', shard: outcome.shard }, epoch);
    case 'precondition_failed':
      return renderPreconditionFailed(outcome, epoch);
    case 'failed':
      return problemResponse(outcome.error, epoch);
  }
}

function renderFound(head: KvHead, outcome: KvOutcome & { kind: 'found' }, epoch: number): HttpResponse {
  const revision = String(outcome.revision);
  const notModified = head.ifNoneMatch !== null && matchesRevision(head.ifNoneMatch, revision);
  const { contentType } = outcome;
  const headers = [
    'ETag',
    `"${revision}"`,
    'X-Quorate-Version',
    String(outcome.version),
    'X-Quorate-Shard',
    outcome.shard,
    'X-Quorate-Epoch',
    epochText(epoch),
    'X-Content-Type-Options',
    'nosniff',
    // For every type: browsers differ in which ones run scripts, and the admin API shares this origin.
    'Content-Security-Policy',
    "default-src 'none'; sandbox",
  ];
  if (outcome.expiresInMs !== null)
    headers.push('X-Quorate-Expires-In', String(Math.max(0, Math.ceil(outcome.expiresInMs))));
  if (notModified) return { status: 304, headers, body: EMPTY_BODY };
  headers.push('Content-Type', contentType, 'Content-Length', String(outcome.value.length));
  if (DOWNLOAD_ONLY.test(contentType)) headers.push('Content-Disposition', 'attachment');
  return { status: 200, headers, body: outcome.value };
}

function renderStored(head: KvHead, outcome: KvOutcome & { kind: 'stored' }, epoch: number): HttpResponse {
  const { revision, version, shard } = outcome;
  const key = keyMembers(head.key);
  const body = `{${key},"revision":"${revision}","version":${version},"shard":${JSON.stringify(shard)}}`;
  const response = jsonResponse(outcome.created ? 201 : 200, body, epoch);
  response.headers.push('ETag', `"${revision}"`);
  return response;
}

function renderPreconditionFailed(outcome: KvOutcome & { kind: 'precondition_failed' }, epoch: number): HttpResponse {
  const { revision, shard } = outcome;
  const detail = `condition not met: the key ${revision === null ? 'does not exist' : `is at revision ${revision}`}`;
  const response = problemResponse({ code: 'precondition_failed', detail, shard }, epoch);
  if (revision !== null) response.headers.push('ETag', `"${revision}"`);
  return response;
}
