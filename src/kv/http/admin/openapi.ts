/** Generates the OpenAPI 3.1 document served at `/openapi.json`. */
import * as z from 'zod';
import type { Route } from '../../api/admin/route.js';
import { ADMIN_ROUTES } from '../../api/admin/routes.js';
import { components } from '../../api/admin/schemas.js';
import { keyPaths } from '../keys/openapi.js';
import {
  componentUri,
  embedded,
  enc,
  json,
  parameters,
  problem,
  SCHEMA_OPTIONS,
  timeout,
} from '../server/openapi-parts.js';
import { hasKeyParameter } from './route-input.js';

let document: object | undefined;

/** Built on first use, to keep startup fast. */
export function openApiDocument(): object {
  document ??= {
    openapi: '3.1.0',
    info: { title: 'Quorate', version: '1', description: 'Every response carries X-Quorate-Epoch.' },
    paths: { ...keyPaths(), ...adminPaths(), ...probePaths() },
    components: { schemas: componentSchemas() },
  };
  return document;
}

function componentSchemas(): object {
  const { schemas } = z.toJSONSchema(components, { ...SCHEMA_OPTIONS, uri: componentUri });
  return Object.fromEntries(Object.entries(schemas).map(([id, schema]) => [id, embedded(schema)]));
}

function adminPaths(): object {
  const paths: Record<string, object> = {};
  for (const route of Object.values(ADMIN_ROUTES)) {
    paths[route.path] = { ...paths[route.path], [route.method.toLowerCase()]: operation(route) };
  }
  return paths;
}

function operation(route: Route): object {
  const { summary, params, query, body, response, status = 200, errors = {} } = route;
  const responses: Record<string, object> = { [status]: json(status === 202 ? 'Started' : 'Success', response) };
  if (route.isPreview !== undefined) responses[200] = json('A preview; nothing was started', response);
  for (const [code, description] of Object.entries(errors)) responses[code] = problem(description);
  return {
    summary,
    parameters: [
      ...parameters('path', params?.shape),
      ...parameters('query', { ...query?.shape, ...(hasKeyParameter(route) ? { enc } : {}), timeout }),
    ],
    requestBody: body && { ...json('Unknown fields are rejected', body), required: !body.safeParse({}).success },
    responses: { ...responses, default: problem() },
  };
}

function probePaths(): object {
  const probe = (summary: string, response: object, query = {}) => ({
    get: { summary, parameters: parameters('query', query), responses: { 200: response, default: problem() } },
  });
  return {
    '/livez': probe('Liveness probe', json('The process is running', z.object({ status: z.string() }))),
    '/readyz': probe('Readiness probe', json('The node can serve requests', z.object({ ready: z.boolean() })), {
      verbose: z.string().optional().describe('List the individual checks'),
    }),
    '/metrics': probe('Prometheus metrics', { description: 'Text exposition format', content: { 'text/plain': {} } }),
  };
}
