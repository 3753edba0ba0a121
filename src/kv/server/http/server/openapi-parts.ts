/** Builders for the parameters and responses of the OpenAPI document. */
import * as z from 'zod';
import { binary, named } from '../../../api/admin/schemas.ts';
import { problemSchema } from '../../../api/data/ops.ts';
import { ERRORS, type ErrorCode } from '../../../api/errors.ts';
import { IDEMPOTENCY_KEY } from '../../../api/limits/cluster-limits.ts';
import { DURATION_PATTERN } from '../../../api/text/duration.ts';
import { jsonSchema } from './openapi-schemas.ts';

/** An OpenAPI operation object, with its place in the document. */
export interface Operation {
  readonly method: string;
  readonly path: string;
  readonly operationId: string;
  readonly summary: string;
  readonly description?: string;
  readonly tags: readonly string[];
  readonly parameters: readonly object[];
  readonly requestBody?: object | undefined;
  readonly responses: Readonly<Record<number, object>>;
}

function field(schema: z.ZodType): object {
  const { description, ...rest } = jsonSchema(schema);
  return { required: !schema.safeParse(undefined).success, description, schema: rest };
}

export function parameters(location: 'path' | 'query' | 'header', shape: Record<string, z.ZodType> = {}): object[] {
  return Object.entries(shape).map(([name, schema]) => ({ name, in: location, ...field(schema) }));
}

export function responseHeaders(shape: Record<string, z.ZodType>): object {
  return Object.fromEntries(Object.entries(shape).map(([name, schema]) => [name, field(schema)]));
}

export function json(description: string, schema: z.ZodType, mediaType = 'application/json'): object {
  return { description, content: { [mediaType]: { schema: jsonSchema(schema) } } };
}

/**
 * A body of raw bytes. Generated clients handle only `application/octet-stream` as bytes, so that comes first.
 *
 * @param otherContent the media types that the body may have instead
 */
export function bytes(description: string, otherContent: object = {}): object {
  return { description, content: { 'application/octet-stream': { schema: jsonSchema(binary) }, ...otherContent } };
}

/** Returns a JSON request body, or undefined if the schema has no fields. */
export function jsonBody(description: string, schema: z.ZodType | undefined): object | undefined {
  if (schema === undefined || (schema instanceof z.ZodObject && Object.keys(schema.shape).length === 0))
    return undefined;
  return { ...json(description, schema), required: !schema.safeParse({}).success };
}

export const duration = z.string().regex(DURATION_PATTERN).optional();
export const timeout = z
  .string()
  .regex(/^(([1-9][0-9]{0,3}|[1-5][0-9]{4}|60000)ms|([1-9]|[1-5][0-9]|60)s|1m)$/)
  .optional()
  .describe('How long the request may wait; default 8s, at most 60s');
export const enc = named('UrlEncoding', z.enum(['b64url']))
  .optional()
  .describe('Keys in the path and query are base64url');

export const BOUNDS_QUERY = {
  prefix: z.string().optional().describe('Only keys with this prefix'),
  start: z.string().optional().describe('Inclusive lower bound'),
  end: z.string().optional().describe('Exclusive upper bound'),
  enc,
};
export const READ_QUERY = {
  consistency: named('Consistency', z.enum(['linearizable', 'session', 'stale'])).default('linearizable'),
  max_staleness: duration.describe('Maximum staleness, with consistency=stale'),
};
export const IDEMPOTENCY_HEADER = {
  'Idempotency-Key': z.string().regex(IDEMPOTENCY_KEY).optional().describe('Makes retries safe for 10 minutes'),
};

export const problem = (description: string): object => json(description, problemSchema, 'application/problem+json');

const COMMON_ERRORS: readonly ErrorCode[] = [
  'invalid_argument',
  'unauthenticated',
  'permission_denied',
  'wrong_cluster',
  'overloaded',
  'internal',
  'no_leader',
  'unavailable',
];

/** Returns the responses, by status, for these error codes and those that every route can return. */
export function problems(codes: readonly ErrorCode[]): Record<number, object> {
  const names = new Map<number, string[]>();
  for (const code of new Set([...COMMON_ERRORS, ...codes])) {
    const { status } = ERRORS[code];
    names.getOrInsert(status, []).push(`\`${code}\``);
  }
  return Object.fromEntries([...names].map(([status, list]) => [status, problem(list.join(', '))]));
}
