/** Converts schemas to the JSON Schema of the OpenAPI document, in a form from which generators make usable clients. */
import * as z from 'zod';
import { components } from '../../../api/admin/schemas.ts';

type JsonSchema = z.core.JSONSchema.BaseSchema;

/** Input mode leaves response objects open, so that adding a field does not break generated clients. */
const OPTIONS = { io: 'input', unrepresentable: 'any' } as const;

const componentUri = (id: string): string => `#/components/schemas/${id}`;

/** Removes the keywords that belong only at the root of a standalone schema. */
const embedded = ({ $schema, $id, ...schema }: JsonSchema): JsonSchema => schema;

/** Rewrites, in place, the keywords that generators turn into wrong code. */
function adaptForGenerators(schema: JsonSchema): void {
  // Generated clients send every default explicitly, which is not the same as omitting it: `atomic=true` is an error in
  // a stale list, and `limit` shortens a count. So defaults appear only in descriptions.
  if (schema.default !== undefined) {
    const sentence = `Default: ${JSON.stringify(schema.default)}`;
    schema.description = schema.description === undefined ? sentence : `${schema.description}. ${sentence}`;
    delete schema.default;
  }
  // openapi-python-client generates a syntax error for an optional boolean constant.
  if (schema.type === 'boolean') delete schema.const;
  // Without a format, numbers have 32 bits in Java and some in Go.
  if (schema.type === 'integer') schema.format = 'int64';
  if (schema.type === 'number') schema.format = 'double';
  if (schema.minimum === Number.MIN_SAFE_INTEGER) delete schema.minimum;
  if (schema.maximum === Number.MAX_SAFE_INTEGER) delete schema.maximum;
}

/** Converts a schema. Components in it become references, so that a generator makes one type for each. */
export function jsonSchema(schema: z.ZodType): JsonSchema {
  const converted = z.toJSONSchema(schema, {
    ...OPTIONS,
    override({ zodSchema, jsonSchema: part }) {
      const id = components.get(zodSchema)?.id;
      if (id === undefined) return adaptForGenerators(part);
      for (const keyword of Object.keys(part)) delete part[keyword];
      part.$ref = componentUri(id);
    },
  });
  return embedded(converted);
}

/** Returns the definitions of all components, by id. */
export function componentSchemas(): object {
  const { schemas } = z.toJSONSchema(components, {
    ...OPTIONS,
    uri: componentUri,
    override: ({ jsonSchema: part }) => adaptForGenerators(part),
  });
  return Object.fromEntries(Object.entries(schemas).map(([id, schema]) => [id, embedded(schema)]));
}
