/** Builders for the parameters and responses of the OpenAPI document. */
import * as z from 'zod';
import { component, components } from '../../api/admin/schemas.js';
import { DURATION_PATTERN } from '../../api/duration.js';
import { ERRORS } from '../../api/errors.js';

/** Input mode leaves response objects open, so that adding a field does not break generated clients. */
export const SCHEMA_OPTIONS = { io: 'input', unrepresentable: 'any' } as const;

export const componentUri = (id: string): string => `#/components/schemas/${id}`;

/** Removes the keywords that belong only at the root of a standalone schema. */
export const embedded = ({ $schema, $id, ...schema }: z.core.JSONSchema.BaseSchema): object => schema;

/** Converts a schema to JSON Schema, or to a reference if it is a component. */
function jsonSchema(schema: z.ZodType): object {
  const id = components.get(schema)?.id;
  return id === undefined ? embedded(z.toJSONSchema(schema, SCHEMA_OPTIONS)) : { $ref: componentUri(id) };
}

export function parameters(location: 'path' | 'query' | 'header', shape: Record<string, z.ZodType> = {}): object[] {
  return Object.entries(shape).map(([name, schema]) => ({
    name,
    in: location,
    required: !schema.safeParse(undefined).success,
    description: schema.description,
    schema: jsonSchema(schema),
  }));
}

export function json(description: string, schema: z.ZodType, mediaType = 'application/json'): object {
  return { description, content: { [mediaType]: { schema: jsonSchema(schema) } } };
}

export const duration = z.string().regex(DURATION_PATTERN).optional();
export const timeout = duration.describe('How long the request may wait; default 8s, at most 60s');
export const enc = z.literal('b64url').optional().describe('Keys in the path and query are base64url');

const problemSchema = component('Problem', {
  type: z.string(),
  title: z.string(),
  status: z.int(),
  detail: z.string(),
  code: z.enum(Object.keys(ERRORS)),
  retryable: z.boolean(),
  shard: z.string().optional(),
  slot: z.int().optional(),
  epoch: z.int().optional(),
  leader: z.string().optional(),
  phase: z.string().optional(),
});

export const problem = (description = 'An error (RFC 9457), identified by `code`'): object =>
  json(description, problemSchema, 'application/problem+json');
