/** The route `/v1/batch`: independent operations, each with its own result. */

import * as z from 'zod';
import { boundedArray, component, named } from '../../../api/admin/schemas.ts';
import { type Requirement, toRun, toWrite } from '../../../api/auth/access.ts';
import { logOf } from '../../../api/data/log-keys.ts';
import { batchOpSchema, opResultSchema } from '../../../api/data/ops.ts';
import type { KvOutcome, KvRequest } from '../../../api/index.ts';
import { MAX_BATCH_OPS } from '../../../api/limits/cluster-limits.ts';
import { fail, ok } from '../../../api/result.ts';
import { parseOps, renderResult } from '../data/ops.ts';
import { defineRoute } from '../data/route.ts';
import { json, READ_QUERY } from '../server/openapi-parts.ts';
import { flagParameter } from '../server/query.ts';
import { jsonResponse } from '../server/response.ts';
import { parseReadMode } from './request.ts';

const batch = named('Batch', z.strictObject({ ops: boundedArray(batchOpSchema, MAX_BATCH_OPS) }));
const batchResults = component('BatchResults', { results: z.array(opResultSchema) });

/** Headers that a batch rejects. Ignoring them would silently drop the protection that the client asked for. */
const PER_OPERATION_HEADERS = ['idempotency-key', 'if-match', 'if-none-match'];

/** The copy of a log's entry may raise the log's counter too. */
const requirementsOf = (request: KvRequest): Requirement[] =>
  request.kind === 'copy' && !request.stamp.isCounter
    ? [toRun(request), toWrite(logOf(request.key)!)]
    : [toRun(request)];

export const batchRoute = defineRoute({
  name: 'batch',
  method: 'POST',
  path: '/v1/batch',
  summary: 'Run independent operations; those on one key run in order',
  query: {
    ...READ_QUERY,
    ordered: z.boolean().default(true).describe('With false, operations on one key run at once, in any order'),
  },
  body: batch,
  responses: () => ({ 200: json('One result per operation, in order', batchResults) }),
  errors: ['invalid_key', 'key_too_large'],
  parse({ query, headers, valueBytes, idempotencyScope }, { ops }) {
    const header = PER_OPERATION_HEADERS.find((name) => headers[name] !== undefined);
    if (header !== undefined) {
      const field = header.replaceAll('-', '_');
      return fail('invalid_argument', `a batch takes no ${header} header; set ${field} on each operation`);
    }
    const mode = parseReadMode(query);
    if (!mode.ok) return mode;
    const ordered = flagParameter(query, 'ordered', true);
    if (!ordered.ok) return ordered;
    const requests = parseOps(ops, 'ops', valueBytes, mode.value, idempotencyScope);
    if (!requests.ok) return requests;
    return ok({ requests: requests.value, tags: ops.map((op) => op.if_none_match), isOrdered: ordered.value });
  },
  // Operations are independent, so `run` checks each one and a denial becomes its result.
  permission: () => ['grants'],
  keyOf: ({ requests }) => requests[0]?.key,
  operations: ({ requests }) => requests.length,
  async run(kv, { requests, tags, isOrdered }, { caller, context, respond }) {
    context.allowance?.countOperations(Math.max(0, requests.length - 1));
    const denials = requests.map((request) => caller.check(requirementsOf(request)));
    const allowed = requests.filter((_, i) => denials[i] === null);
    const executed = await kv.batch(allowed, isOrdered ? context : { ...context, isUnordered: true });
    let next = 0;
    const outcomes = denials.map(
      (denial): KvOutcome => (denial ? { kind: 'failed', error: denial.error } : executed[next++]!),
    );
    const results = outcomes.map((outcome, i) => renderResult(requests[i]!.key, outcome, tags[i]));
    respond(jsonResponse(200, `{"results":[${results.join(',')}]}`, kv.epoch()));
  },
});
