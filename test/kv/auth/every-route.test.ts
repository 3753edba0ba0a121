/** Tries every route of the route tables with every kind of token. A new admin route needs no change here. */
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import { backupRoutes } from '../../../src/kv/api/admin/backup.ts';
import { createEndpoints } from '../../../src/kv/server/http/admin/endpoints.ts';
import { DATA_ROUTES } from '../../../src/kv/server/http/data/routes.ts';
import { ROOT_TOKEN } from '../../support/sim-auth.ts';
import { SecureFixture } from './secure-fixture.ts';

const api = new SecureFixture();
const TOKENS = {
  none: null,
  malformed: 'guess',
  expired: api.issue(['admin'], 1),
  revoked: api.issue(['admin']),
  roleless: api.issue([]),
  other: api.issue(['other']),
  reader: api.issue(['reader']),
  app: api.issue(['app']),
  appender: api.issue(['appender']),
  monitor: api.issue(['monitor']),
  backup: api.issue(['backup']),
  admin: api.issue(['admin']),
  root: ROOT_TOKEN,
};
const INVALID = ['none', 'malformed', 'expired', 'revoked'];
const ADMINS = ['admin', 'root'];
const ALLOWED = {
  public: Object.keys(TOKENS),
  authenticated: ['roleless', 'other', 'reader', 'app', 'appender', 'monitor', 'backup', ...ADMINS],
  grants: ['other', 'reader', 'app', 'appender', ...ADMINS],
  append: ['app', 'appender', ...ADMINS],
  readLog: ['reader', 'app', 'appender', ...ADMINS],
  keys: ['other', 'reader', 'app', ...ADMINS],
  read: ['reader', 'app', ...ADMINS],
  write: ['app', ...ADMINS],
  writes: ['other', 'app', ...ADMINS],
  monitor: ['monitor', ...ADMINS],
  backup: ['backup', ...ADMINS],
  admin: ADMINS,
};

const PUT = { op: 'put', key: 'app/k', value: 'v' };
/** What makes a request of a data route valid, by route name. */
const BODIES: Record<string, object> = { batch: { ops: [PUT] }, txn: { success: [PUT] }, leaseGrant: { ttl: '1s' } };
const LEASE = '1'.repeat(32);
const queryOf = (query: object): string =>
  'prefix' in query
    ? 'prefix=app/'
    : 'op' in query
      ? 'op=incr'
      : 'lease' in query && !('ttl' in query)
        ? `lease=${LEASE}`
        : '';

function needsOf(method: string, path: string, op: string | undefined): keyof typeof ALLOWED {
  if (op === 'append') return 'append';
  if (path.startsWith('/v1/logs') && method !== 'DELETE') return 'readLog';
  // A lease belongs to its token, so using it takes no grant.
  if (path.startsWith('/v1/leases')) return path.includes('{id}') ? 'keys' : 'writes';
  // Keeping a snapshot reveals nothing, because each read is checked.
  if (path.startsWith('/v1/snapshots')) return path.includes('{id}') ? 'keys' : 'read';
  return method === 'GET' || method === 'HEAD' ? 'read' : 'write';
}

const endpoints = createEndpoints(api.admin.service, () => 0);
const cases: { line: string; needs: keyof typeof ALLOWED; body?: object | undefined }[] = [
  ...DATA_ROUTES.map(({ name, method, path, query, op }) => ({
    line: `${method} ${path
      .replace(/\{(key|name)\}/, op ? 'app/%7Bk%7D' : 'app/k')
      .replace('{log}', 'app/%7Bk%7D')
      .replace('{id}', LEASE)}?${op ? `op=${op}` : queryOf(query)}`,
    needs: needsOf(method, path, op),
    body: BODIES[name],
  })),
  ...endpoints.map(({ method, path, permission }) => ({
    line: `${method} ${path.replace(/\{\w+\}/g, 's1')}`,
    needs: permission,
  })),
  { line: 'GET /metrics', needs: 'monitor' },
  { line: 'HEAD /metrics', needs: 'monitor' },
  { line: 'HEAD /v1/admin/tokens', needs: 'admin' },
  { line: 'GET /readyz?verbose', needs: 'monitor' },
  { line: 'GET /readyz?%76erbose=true', needs: 'monitor' },
  { line: 'GET /no/such/path', needs: 'authenticated' },
  { line: 'GET /livez/../v1/cluster', needs: 'authenticated' },
  { line: 'PATCH /v1/cluster', needs: 'authenticated' },
  { line: 'GET /v1/kv/%zz?unknown', needs: 'grants' },
];

const spies = (['execute', 'transact', 'list', 'deleteRange', 'watch'] as const).map((name) => vi.spyOn(api.kv, name));
const serviceCalls = (): number => spies.reduce((sum, { mock }) => sum + mock.calls.length, api.admin.calls.length);

beforeAll(async () => {
  await api.start();
  expect((await api.callAs(TOKENS.revoked, 'GET /v1/cluster')).status).toBe(200);
  await api.revoke(TOKENS.revoked);
});
afterAll(() => api.stop());

it.each(cases)('$line needs $needs', async ({ line, needs, body }) => {
  for (const [name, token] of Object.entries(TOKENS)) {
    const before = serviceCalls();
    const reply = await api.callAs(token, line, body);
    const { status } = body === BODIES['batch'] && reply.status === 200 ? JSON.parse(reply.text).results[0] : reply;
    if (ALLOWED[needs].includes(name)) {
      expect([401, 403], name).not.toContain(status);
    } else {
      expect(status, name).toBe(INVALID.includes(name) ? 401 : 403);
      expect(reply.headers['www-authenticate'] !== undefined, name).toBe(status === 401);
      expect(serviceCalls(), name).toBe(before);
    }
  }
});

it('declares no more than intended for callers without the admin role', () => {
  const open = (permission: string) =>
    endpoints.filter((each) => each.permission === permission).map(({ path }) => path);
  expect(open('public')).toEqual(['/livez', '/readyz']);
  expect([...open('authenticated'), ...open('keys')]).toEqual([
    '/v1/routing',
    '/v1/time',
    '/v1/limits',
    '/v1/whoami',
    '/v1/ancestry',
    '/openapi.json',
    '/v1/read-only-prefixes',
    '/v1/read-only-prefixes',
    '/v1/usage',
  ]);
  expect(open('monitor').filter((path) => /roles|tokens|access|pages/.test(path))).toEqual([]);
  const others = endpoints.filter(({ path }) => !Object.values(backupRoutes).some((route) => route.path === path));
  expect(others.filter(({ permission }) => permission === 'backup')).toMatchObject([
    { path: '/v1/admin/access' },
    { method: 'GET', path: '/v1/admin/backup-settings' },
  ]);
  expect(others.filter(({ method, permission }) => method !== 'GET' && permission !== 'admin')).toMatchObject([
    // Its handler checks the token's access to the prefix.
    { path: '/v1/read-only-prefixes' },
  ]);
  expect(Object.values(backupRoutes).filter(({ permission }) => permission !== 'backup')).toEqual([]);
});
