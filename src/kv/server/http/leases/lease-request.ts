/** What the routes that name a lease have in common. */

import { LEASE_ID_TEXT, leaseName, leaseNotFound } from '../../../api/data/leases.ts';
import type { KvService } from '../../../api/index.ts';
import { type Failure, fail, ok, type Result } from '../../../api/result.ts';
import type { RequestHead, RouteCall } from '../data/route.ts';
import { type Parsed, textParameter } from '../server/query.ts';
import { conditionHeader, type RequestHeaders } from '../server/request-headers.ts';
import { jsonResponse, problemResponse } from '../server/response.ts';

/** Returns the name of the caller's lease with this id. Ids are opaque, so a malformed one is merely unknown. */
export function parseLease(id: string, scope: string): Result<string> {
  const name = leaseName(id, scope);
  return name === null ? { ok: false, error: leaseNotFound(id) } : ok(name);
}

/** Parses `?lease=` into a name. The value is undefined if it is absent. */
export function leaseParameter({ query, idempotencyScope }: RequestHead): Parsed<string | undefined> {
  if (!query.has('lease')) return ok(undefined);
  const id = textParameter(query, 'lease');
  if (!id.ok) return id;
  if (LEASE_ID_TEXT.test(id.value!)) return ok(id.value + idempotencyScope);
  return fail('invalid_argument', `lease ${JSON.stringify(id.value!.slice(0, 100))} is not the id of a lease`);
}

/** Rejects conditional headers. Ignoring them would silently drop the protection that the client asked for. */
export function rejectConditions(headers: RequestHeaders): Failure | null {
  const header = conditionHeader(headers);
  return header === undefined ? null : fail('invalid_argument', `leases and locks take no ${header} header`);
}

export function respondWith<T>(
  kv: KvService,
  { respond }: RouteCall,
  result: Result<T>,
  render: (value: T) => object,
  status = 200,
): void {
  if (!result.ok) return respond(problemResponse(result.error, kv.epoch()));
  respond(jsonResponse(status, JSON.stringify(render(result.value)), kv.epoch()));
}
