/** Describes the data routes in the OpenAPI document. */
import * as z from 'zod';
import { SESSION_TOKEN } from '../../../api/data/session-token.ts';
import { MAX_KEY_CHARS } from '../../../api/limits/cluster-limits.ts';
import { bytes, jsonBody, type Operation, parameters, problem, problems, timeout } from '../server/openapi-parts.ts';
import type { DataRoute } from './route.ts';
import { DATA_ROUTES } from './routes.ts';

const key = z.string().min(1).max(MAX_KEY_CHARS).describe('1 to 1,024 bytes, percent-encoded; `/` needs no escape');
const session = z.string().regex(SESSION_TOKEN).optional().describe('The same header of an earlier response');

function pathParameters({ path }: DataRoute): Record<string, z.ZodType> {
  const name = /\{(\w+)\}/.exec(path)?.[1];
  return name === undefined ? {} : { [name]: name === 'id' ? z.string() : key };
}

function requestBody({ body }: DataRoute): object | undefined {
  if (body !== 'value') return jsonBody('At most 4 MiB', body);
  return { ...bytes('The value, at most limits.value_bytes (default 1 MiB)'), required: true };
}

function errorResponses({ body, errors }: DataRoute): object {
  const codes = [...errors, 'slot_moving'] as const;
  if (body === undefined) return problems(codes);
  return {
    ...problems([...codes, 'invalid_body', 'value_too_large']),
    415: problem('`invalid_argument`: the body has a Content-Encoding'),
  };
}

function operationOf(route: DataRoute): Operation {
  const variant = DATA_ROUTES.find(({ op, method, path }) => op && method === route.method && path === route.path);
  return {
    method: route.method,
    path: route.path,
    operationId: route.name,
    summary: variant ? `${route.summary}. ${variant.summary}` : route.summary,
    tags: ['data'],
    parameters: [
      ...parameters('path', pathParameters(route)),
      ...parameters('query', { ...variant?.query, ...route.query, timeout }),
      ...parameters('header', { ...route.headers, 'X-Quorate-Session': session }),
    ],
    requestBody: variant ? { ...requestBody(variant), required: false } : requestBody(route),
    responses: { ...route.responses(), ...errorResponses(route) },
  };
}

export const dataOperations = (): Operation[] => DATA_ROUTES.filter(({ op }) => op === undefined).map(operationOf);
