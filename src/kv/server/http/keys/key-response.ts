/** Renders the outcome of a request to `/v1/kv/{key}`. */

import { leaseIdOf } from '../../../api/data/leases.ts';
import { type Refusal, refusalError } from '../../../api/data/op-traits.ts';
import type { ApiError, KvOutcome, LeaseResult } from '../../../api/index.ts';
import { matchesRevision } from '../server/request-headers.ts';
import { EMPTY_BODY, epochText, type HttpResponse, jsonResponse, problemResponse } from '../server/response.ts';
import { entryMembers, expiryMember, keyMembers, revisionMembers } from './key-text.ts';

type Outcome<Kind> = Extract<KvOutcome, { kind: Kind }>;

/** Content types that browsers hand to a viewer or split into parts, where the sandbox may not apply. */
const DOWNLOAD_ONLY = /pdf|multipart|rfc822/i;

export function renderKvOutcome(key: Buffer, outcome: KvOutcome, epoch: number, ifNoneMatch?: string): HttpResponse {
  switch (outcome.kind) {
    case 'found':
      return renderFound(outcome, epoch, ifNoneMatch);
    case 'stored': {
      const body = `{${keyMembers(key)},${revisionMembers(outcome)},"shard":"${outcome.shard}"}`;
      return withEtag(jsonResponse(outcome.created ? 201 : 200, body, epoch), outcome);
    }
    case 'incremented': {
      const body = `{"value":"${outcome.value}",${revisionMembers(outcome)}${expiryMember(outcome)}}`;
      const response = withEtag(jsonResponse(200, body, epoch), outcome);
      if (outcome.expiresInMs !== undefined) response.headers.push('X-Quorate-Expires-In', String(outcome.expiresInMs));
      return response;
    }
    case 'touched':
      return withEtag(jsonResponse(200, `{${revisionMembers(outcome)}}`, epoch), outcome);
    case 'appended':
      return jsonResponse(200, `{${entryMembers(key, outcome)}}`, epoch);
    case 'deleted':
      return jsonResponse(200, `{${keyMembers(key)},"revision":"${outcome.revision}","deleted":true}`, epoch);
    case 'precondition_failed':
      return withEtag(problemResponse(errorOf(outcome), epoch), outcome);
    default:
      return problemResponse(errorOf(outcome), epoch);
  }
}

/** The parameter's type makes a new result a type error in each function that renders results. */
export function errorOf(
  outcome: Outcome<'failed' | 'missing' | 'precondition_failed' | (Refusal | LeaseResult)['kind']>,
): ApiError {
  if (outcome.kind === 'failed') return outcome.error;
  const { shard } = outcome;
  switch (outcome.kind) {
    case 'missing':
      return { code: 'key_not_found', detail: 'there is no such key', shard };
    case 'not_a_number':
    case 'refused':
      return refusalError(outcome, shard);
    case 'precondition_failed': {
      const state = outcome.revision === null ? 'does not exist' : `is at revision ${outcome.revision}`;
      return { code: 'precondition_failed', detail: `condition not met: the key ${state}`, shard };
    }
    default:
      throw new Error(`invariant: ${outcome.kind} is not the error of a request on a key`);
  }
}

function withEtag(response: HttpResponse, { revision }: { readonly revision: number | null }): HttpResponse {
  if (revision !== null) response.headers.push('ETag', `"${revision}"`);
  return response;
}

function renderFound(outcome: Outcome<'found'>, epoch: number, ifNoneMatch: string | undefined): HttpResponse {
  const revision = String(outcome.revision);
  const notModified = ifNoneMatch !== undefined && matchesRevision(ifNoneMatch, revision);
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
    // Values of every content type are sandboxed: browsers differ in which types run scripts, and a script could call
    // the admin API, which has the same origin.
    'Content-Security-Policy',
    "default-src 'none'; sandbox",
  ];
  if (outcome.expiresInMs !== null)
    headers.push('X-Quorate-Expires-In', String(Math.max(0, Math.ceil(outcome.expiresInMs))));
  if (outcome.lease !== undefined) headers.push('X-Quorate-Lease', leaseIdOf(outcome.lease));
  if (notModified) return { status: 304, headers, body: EMPTY_BODY };
  headers.push('Content-Type', contentType, 'Content-Length', String(outcome.value.length));
  if (DOWNLOAD_ONLY.test(contentType)) headers.push('Content-Disposition', 'attachment');
  return { status: 200, headers, body: outcome.value };
}
