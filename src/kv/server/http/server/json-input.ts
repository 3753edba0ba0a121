/** Parses JSON request bodies and validates input against schemas, with errors that name the field. */
import * as z from 'zod';
import type { ErrorCode } from '../../../api/errors.ts';
import { MAX_JSON_VALUES } from '../../../api/limits/cluster-limits.ts';
import { exceededJsonLimit } from '../../../api/limits/json-shape.ts';
import { fail, ok, type Result } from '../../../api/result.ts';
import { decodeUtf8 } from '../../../api/text/utf8.ts';

/** Error messages are truncated, because they quote input such as the names of unknown fields. */
const MAX_DETAIL_CHARS = 1_000;

/** An empty body counts as `{}`, so that validation names the missing fields. */
export function parseJson(body: Buffer, valuesMax = MAX_JSON_VALUES): Result<unknown> {
  const excess = exceededJsonLimit(body, valuesMax);
  if (excess !== null) return fail('invalid_body', `the body ${excess}`);
  try {
    return ok(body.length === 0 ? {} : JSON.parse(decodeUtf8(body, 'the body')));
  } catch (error) {
    // The parser's message would quote a part of the body, and with it perhaps a value.
    return fail('invalid_body', error instanceof SyntaxError ? 'the body is not JSON' : (error as Error).message);
  }
}

/** Replaces zod's messages where they would mention JavaScript types such as `undefined`. */
const plainMessages: z.core.$ZodErrorMap = (issue) => {
  if (issue.code !== 'invalid_type') return undefined;
  if (issue.path === undefined || issue.path.length === 0) return 'the body must be a JSON object';
  return issue.input === undefined ? 'is missing' : undefined;
};

/** An error reads like `ops[3].ttl: is missing`. */
export function validate<T>(schema: z.ZodType<T>, value: unknown, code: ErrorCode): Result<T> {
  const result = schema.safeParse(value, { error: plainMessages });
  if (result.success) return ok(result.data);
  const issues = result.error.issues.map(({ path, message }) =>
    path.length === 0 ? message : `${z.core.toDotPath(path)}: ${message}`,
  );
  return fail(code, issues.join('; ').slice(0, MAX_DETAIL_CHARS));
}
