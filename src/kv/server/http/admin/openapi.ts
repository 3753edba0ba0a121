/** Generates the OpenAPI 3.1 document served at `/openapi.json`. */
import * as z from 'zod';
import type { Route } from '../../../api/admin/route.ts';
import { ADMIN_ROUTES } from '../../../api/admin/routes.ts';
import { binary, component } from '../../../api/admin/schemas.ts';
import type { ErrorCode } from '../../../api/errors.ts';
import { dataOperations } from '../data/openapi.ts';
import {
  bytes,
  enc,
  json,
  jsonBody,
  type Operation,
  parameters,
  problem,
  problems,
  timeout,
} from '../server/openapi-parts.ts';
import { componentSchemas } from '../server/openapi-schemas.ts';
import { hasKeyParameter } from './route-input.ts';

let document: object | undefined;

/** Built on first use, to keep startup fast. */
export function openApiDocument(): object {
  document ??= {
    openapi: '3.1.0',
    info: {
      title: 'Quorate',
      version: '1',
      description:
        'Every response carries X-Quorate-Epoch and X-Quorate-Cluster; reads and writes also return X-Quorate-Session.',
    },
    tags: [
      { name: 'data', description: 'Keys, batches, transactions, watches, leases and locks' },
      { name: 'admin', description: 'The state and the administration of the cluster' },
      { name: 'node', description: 'Probes and metrics of the node that receives the request' },
    ],
    paths: pathsOf([...dataOperations(), ...Object.entries(ADMIN_ROUTES).map(adminOperation), ...probeOperations()]),
    // The empty alternative stands for a node without authentication.
    security: [{ token: [] }, {}],
    components: { schemas: componentSchemas(), securitySchemes: { token: { type: 'http', scheme: 'bearer' } } },
  };
  return document;
}

const cluster = z.string().optional().describe('The id of the cluster that is meant. Another cluster responds 421');

function pathsOf(operations: readonly Operation[]): object {
  const paths: Record<string, object> = {};
  for (const { method, path, ...operation } of operations) {
    const responses = Object.entries(operation.responses).map(([status, response]) => [
      status,
      method === 'HEAD' ? { ...response, content: undefined } : response,
    ]);
    paths[path] = {
      ...paths[path],
      [method.toLowerCase()]: {
        ...operation,
        parameters: [...operation.parameters, ...parameters('header', { 'X-Quorate-Cluster': cluster })],
        responses: Object.fromEntries(responses),
      },
    };
  }
  return paths;
}

function errorCodes(route: Route): ErrorCode[] {
  if (route.method === 'GET') return hasKeyParameter(route) ? ['invalid_key', 'key_too_large'] : ['not_found'];
  return ['invalid_body', 'not_found', 'conflict', 'upgrade_required', 'plan_impossible', 'outcome_unknown'];
}

function adminOperation([operationId, route]: [string, Route]): Operation {
  const { method, path, summary, params, query, body, upload, response, status = 200, errors = {} } = route;
  const success = response === binary ? bytes('Success') : json(status === 202 ? 'Started' : 'Success', response);
  const responses: Record<string, object> = { [status]: success };
  if (route.isPreview !== undefined) responses[200] = json('A preview; nothing was started', response);
  for (const [code, description] of Object.entries(errors)) responses[code] = problem(description);
  return {
    method,
    path,
    operationId,
    summary,
    description: `Required permission: \`${route.permission}\``,
    tags: ['admin'],
    parameters: [
      ...parameters('path', params?.shape),
      ...parameters('query', { ...query?.shape, ...(hasKeyParameter(route) ? { enc } : {}), timeout }),
    ],
    requestBody: upload
      ? { ...bytes(`At most ${upload.maxBytes} bytes`), required: true }
      : jsonBody('Unknown fields are rejected', body),
    responses: { ...problems(errorCodes(route)), ...responses },
  };
}

const liveness = component('Liveness', { status: z.string() });
const check = component('ReadinessCheck', { name: z.string(), ok: z.boolean(), detail: z.string() });
const readiness = component('Readiness', { ready: z.boolean(), checks: z.array(check).optional() });

function probeOperations(): Operation[] {
  const probe = (operationId: string, path: string, summary: string, responses: object, query = {}): Operation => ({
    method: 'GET',
    path,
    operationId,
    summary,
    tags: ['node'],
    parameters: parameters('query', query),
    responses: {
      ...responses,
      400: problem('`invalid_argument`'),
      401: problem('`unauthenticated`'),
      403: problem('`permission_denied`'),
      421: problem('`wrong_cluster`'),
    },
  });
  const live = { 200: json('The process is running', liveness) };
  const ready = { 200: json('Ready', readiness), 503: problem('Not ready') };
  const serving = z.boolean().optional().describe('Ignore the state of the replicas');
  const verbose = z.boolean().optional().describe('List the individual checks');
  const metrics = {
    200: json('Text exposition format', z.string(), 'text/plain'),
    500: json('The collection failed', z.string(), 'text/plain'),
  };
  return [
    probe('livez', '/livez', 'Liveness probe', live),
    probe('readyz', '/readyz', 'Readiness probe', ready, { verbose, serving }),
    probe('metrics', '/metrics', 'Prometheus metrics', metrics),
    probe('openapi', '/openapi.json', 'This document', { 200: json('OpenAPI 3.1', z.object({ openapi: z.string() })) }),
  ];
}
