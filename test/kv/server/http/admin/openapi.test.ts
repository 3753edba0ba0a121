/** Tests the generated OpenAPI document. */
import { expect, it } from 'vitest';
import { ADMIN_ROUTES } from '../../../../../src/kv/api/admin/routes.ts';
import { ERRORS } from '../../../../../src/kv/api/errors.ts';
import { openApiDocument } from '../../../../../src/kv/server/http/admin/openapi.ts';

const text = JSON.stringify(openApiDocument());
const { paths, components } = JSON.parse(text);

it('describes every route, with its path parameters', () => {
  expect(Object.keys(paths)).toEqual(expect.arrayContaining(['/v1/kv/{key}', '/v1/kv', '/readyz']));
  for (const { method, path } of Object.values(ADMIN_ROUTES)) {
    const parameters: { name: string; in: string }[] = paths[path][method.toLowerCase()].parameters;
    const inPath = parameters.filter((parameter) => parameter.in === 'path').map(({ name }) => `{${name}}`);
    expect(inPath, path).toEqual(path.match(/\{\w+\}/g) ?? []);
  }
});

it('refers only to components that exist', () => {
  const known = Object.keys(components.schemas).map((id) => `#/components/schemas/${id}`);
  for (const [, ref] of text.matchAll(/"\$ref":"([^"]*)"/g)) expect(known).toContain(ref);
  expect(components.schemas.Cluster.properties.nodes.items).toEqual({ $ref: '#/components/schemas/Node' });
  expect(components.schemas.Cluster.required).toContain('missing_replicas');
});

it.each([
  ['post', '/v1/admin/nodes', ['200']],
  ['delete', '/v1/admin/nodes/{id}', ['202']],
  ['post', '/v1/admin/nodes/{id}/replace', ['202']],
  ['post', '/v1/admin/shards/{id}/members', ['202']],
  ['post', '/v1/admin/reshard', ['200', '202']],
])('lists the statuses of %s %s', (method, path, statuses) => {
  expect(Object.keys(paths[path][method].responses)).toEqual([
    ...statuses,
    ...'400 401 403 404 409 421 422 429 500 503 504'.split(' '),
  ]);
});

it.each([
  ['/v1/admin/verify', false, ['shards', 'plan', 'mib_per_s', 'give_up_ms', 'repair']],
  ['/v1/admin/nodes', true, ['peer']],
  ['/v1/admin/shards/{id}/members', true, ['add', 'remove']],
])('describes the body of POST %s', (path, required, fields) => {
  const { requestBody } = paths[path].post;
  expect(requestBody.required).toBe(required);
  expect(Object.keys(requestBody.content['application/json'].schema.properties)).toEqual(fields);
});

it('describes a key in a query as a string, with enc', () => {
  expect(paths['/v1/cluster/locate'].get.parameters).toMatchObject([
    { name: 'key', required: true, schema: { type: 'string' } },
    { name: 'enc', required: false },
    { name: 'timeout', required: false },
    { name: 'X-Quorate-Cluster', in: 'header', required: false },
  ]);
});

it('gives every operation its own id', () => {
  const ids = [...text.matchAll(/"operationId":"(\w+)"/g)].map(([, id]) => id);
  expect(new Set(ids).size).toBe(Object.values<object>(paths).flatMap(Object.keys).length);
});

it('lists the statuses of a write', () => {
  const statuses = Object.keys(paths['/v1/kv/{key}'].put.responses).join(' ');
  expect(statuses).toBe('200 201 400 401 403 404 409 412 413 414 415 421 429 500 503 504 507');
});

it('has no keyword that generators turn into wrong code', () => {
  expect(text).not.toMatch(/"default":|"const":true|9007199254740991/);
});

it('refers to components from the schemas of an operation', () => {
  const { grants } = paths['/v1/admin/roles/{name}'].put.requestBody.content['application/json'].schema.properties;
  expect(grants.items).toEqual({ $ref: '#/components/schemas/Grant' });
  expect(components.schemas.Encoding).toEqual({ type: 'string', enum: ['utf8', 'base64'] });
});

it('requires no header', () => {
  expect(text).not.toContain('"in":"header","required":true');
});

it('has no error with status 501', () => {
  expect(Object.values(ERRORS).map(({ status }) => status)).not.toContain(501);
});

it('describes the operations of a batch and their limit', () => {
  const {
    properties: { ops },
    required,
  } = components.schemas.Batch;
  expect(required).toEqual(['ops']);
  expect(ops).toMatchObject({ maxItems: 1_000, items: { $ref: '#/components/schemas/BatchOp' } });
});
