/** Validates a request against the schemas of an admin route and builds the handler's input. */
import * as z from 'zod';
import type { Route } from '../../../api/admin/route.ts';
import { keyBytes } from '../../../api/admin/schemas.ts';
import { MAX_KEY_BYTES } from '../../../api/limits/cluster-limits.ts';
import { fail, ok, type Result } from '../../../api/result.ts';
import { keyParameter } from '../keys/key-text.ts';
import { validate } from '../server/json-input.ts';
import { encodingParameter, flagParameter, parseInteger, type Query, textParameter } from '../server/query.ts';

export interface RawRequest {
  readonly params: object;
  readonly query: Query;
  /** The bytes of an upload, the parsed JSON, or `{}` if there is no body. */
  readonly body: unknown;
}

const NO_FIELDS = z.strictObject({});

export const hasKeyParameter = (route: Route): boolean => Object.values(route.query?.shape ?? {}).includes(keyBytes);

/** Returns the names of all query parameters that the route accepts. */
export function queryNames(route: Route): Set<string> {
  return new Set([...Object.keys(route.query?.shape ?? {}), ...(hasKeyParameter(route) ? ['enc'] : []), 'timeout']);
}

export function parseInput(route: Route, request: RawRequest): Result<object> {
  const decoded: Record<string, unknown> = {};
  for (const [name, schema] of Object.entries(route.query?.shape ?? {})) {
    const field = decodeParameter(request.query, name, schema);
    if (!field.ok) return field;
    if (field.value !== null) decoded[name] = field.value;
  }
  const query = validate(route.query ?? NO_FIELDS, decoded, 'invalid_argument');
  if (!query.ok) return query;
  const params = validate(route.params ?? NO_FIELDS, request.params, 'invalid_argument');
  if (!params.ok) return params;
  const body = route.upload
    ? ok({ upload: request.body })
    : validate(route.body ?? NO_FIELDS, request.body, 'invalid_body');
  return body.ok ? ok({ ...params.value, ...query.value, ...body.value }) : body;
}

/** Converts a query parameter to the type that its schema expects. The value is null if it is absent. */
function decodeParameter(query: Query, name: string, schema: z.core.$ZodType): Result<unknown> {
  if (schema === keyBytes) return decodeKeyParameter(query, name);
  if (!query.has(name)) return ok(null);
  if (schema instanceof z.ZodOptional || schema instanceof z.ZodDefault) {
    return decodeParameter(query, name, schema.unwrap());
  }
  if (schema instanceof z.ZodBoolean) return flagParameter(query, name);
  const text = textParameter(query, name);
  return text.ok && schema instanceof z.ZodNumber ? ok(parseInteger(text.value ?? '')) : text;
}

function decodeKeyParameter(query: Query, name: string): Result<Buffer> {
  const base64url = encodingParameter(query);
  if (!base64url.ok) return base64url;
  const decoded = keyParameter(query, name, base64url.value, MAX_KEY_BYTES);
  if (decoded === null) return fail('invalid_key', `${name} is missing or empty`);
  return decoded.ok ? ok(decoded.key) : decoded;
}
