/** Roles, tokens, token files and the audit log on real nodes, managed through the command line. */
import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { connect } from 'node:tls';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { runCli } from '../kv/cli/run-cli.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { LocalCluster, nodeEnvironment } from './support/local-cluster.ts';
import { PROGRAM } from './support/program.ts';

const MONITOR = 'the-static-monitor-token';
const dir = temporaryDirectory(afterAll);
let cluster: LocalCluster;

beforeAll(async () => {
  writeFileSync(join(dir, 'monitor.token'), MONITOR);
  const environment = { QUORATE_AUTH_MONITOR_TOKEN_FILE: join(dir, 'monitor.token'), QUORATE_LOG_LEVEL: 'error' };
  cluster = await LocalCluster.start({ secure: true, launch: () => ({ environment }) });
});
afterAll(() => cluster?.close());

function quorate(line: string, token = cluster.access.token) {
  const connection = { QUORATE_ENDPOINTS: `${cluster.endpoints}`, QUORATE_CA: join(cluster.dir, 'certs/ca.crt') };
  const env = { ...nodeEnvironment(), ...connection, QUORATE_TOKEN: token };
  return spawnSync(process.execPath, [PROGRAM, ...line.split(' ')], { cwd: dir, env, encoding: 'utf8' });
}

const get = (path: string, token: string) =>
  rawRequest(cluster.endpoints[0]!, path, { headers: { Authorization: `Bearer ${token}` } });

it.each([
  ['GET /v1/kv/k', 'Origin: https://other.example', 403],
  ['GET /livez', 'Origin: null', 403],
  ['GET /v1/kv/k', 'Origin: https://localhost', 401],
  ['GET /v1/cluster', 'Sec-Fetch-Site: cross-site', 403],
  ['PUT /v1/kv/k', 'Origin: https://other.example\r\nAuthorization: Bearer guess', 403],
  ['OPTIONS /v1/kv/k', 'Origin: https://other.example\r\nAccess-Control-Request-Method: PUT', 403],
])('closes the connection after %s with %j and no valid token', async (line, headers, status) => {
  const { hostname: host, port } = new URL(cluster.endpoints[0]!);
  const socket = connect({ host, port: Number(port), ca: cluster.access.ca });
  socket.write(
    `${line} HTTP/1.1\r\nHost: localhost\r\n${headers}\r\n\r\nGET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n`,
  );
  expect((await text(socket)).match(/HTTP\/1.1 \d+|Connection: close/g)).toEqual([
    `HTTP/1.1 ${status}`,
    'Connection: close',
  ]);
});

it('grants append through the CLI', () => {
  expect(quorate('roles put auditor --append {audit}a --append {audit}b').stdout).toMatch(
    /append +\{audit\}a.*append +\{audit\}b/s,
  );
  const { id, token } = JSON.parse(quorate('tokens create trail --roles auditor -o json').stdout);
  onTestFinished(() => void quorate(`tokens revoke ${id}`));
  expect(quorate('tokens whoami', token).stdout).toContain('append {audit}a');
  expect(quorate('log append {audit}a paid', token).status).toBe(0);
  expect(quorate('log read {audit}a', token).stdout).toMatch(/^1\s+paid$/m);
  expect(quorate('del {audit}a', token)).toMatchObject({ status: 1, stderr: expect.stringContaining('may not write') });
});

it('issues, uses and revokes a token, and audits that without revealing a secret', async () => {
  expect(quorate('roles put app --readwrite app/,').status).toBe(2);
  expect(quorate('roles put app --readwrite app/ --read a/ --read b/').stdout).toMatch(/a\/.*b\/.*readwrite +app\//s);
  expect(quorate('tokens create lost --roles app --file no/such').stderr).toContain('the token was revoked');
  const { id } = JSON.parse(quorate('tokens create web --roles app --ttl 1h --file web.token -o json').stdout);
  expect(statSync(join(dir, 'web.token')).mode & 0o777).toBe(0o600);
  const token = readFileSync(join(dir, 'web.token'), 'utf8').trim();
  expect(quorate('tokens list').stdout).toMatch(new RegExp(`EXPIRES\n${id} +web +app .*\n$`));
  expect(quorate('tokens whoami', token).stdout).toContain('readwrite app/');
  expect(quorate('put other hunter2', token)).toMatchObject({
    status: 1,
    stderr: expect.stringContaining('may not write'),
  });

  const client = cluster.connect({ token });
  await client.put('app/k', 'hunter2');
  const events = client.watch({ prefix: 'app/' });
  expect((await events.next()).value).toMatchObject({ type: 'synced' });
  expect(quorate(`tokens revoke ${id}`).status).toBe(0);
  await expect(events.next()).rejects.toMatchObject({ code: 'unauthenticated' });

  expect((await get('/v1/kv/app/k', MONITOR)).status).toBe(403);
  const metrics = String((await get('/metrics', MONITOR)).body);
  expect(metrics).toMatch(/^quorate_auth_denials_total\{.*reason="permission".*\} [1-9]/m);
  const logs = cluster.nodes.map((node) => cluster.logOf(node)).join('');
  expect(logs).toMatch(new RegExp(`"audit":true.*"root".*"DELETE","path":"/v1/admin/tokens/${id}","status":200`));
  const config = quorate(`config print --config ${cluster.nodes[0]!.configFile}`).stdout;
  expect(config).toContain('auth.root_token_file');
  expect(logs + metrics + config).not.toMatch(new RegExp(`qrt_|hunter2|${MONITOR}`));
  expect(spawnSync('grep', ['-rqF', token, cluster.dir]).status).toBe(1);
});

it('sends a token over plain HTTP only to an endpoint that says http://', async () => {
  const received: unknown[] = [];
  const server = createServer((req, res) => {
    received.push(req.headers.authorization);
    res.writeHead(404).end();
  });
  onTestFinished(() => void server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  writeFileSync(join(dir, 'bare.token'), 'secret');
  const failures = await Promise.all([
    runCli(['status', '--endpoints', address], { env: { QUORATE_TOKEN: 'secret' } }),
    runCli(['get', 'k', '--token-file', join(dir, 'bare.token')], { env: { QUORATE_ENDPOINTS: address } }),
    runCli(['mirror', 'status', '--to', address], { env: { QUORATE_TO_TOKEN: 'secret' } }),
  ]);
  expect(received).toEqual([]);
  for (const failure of failures) expect(failure).toMatchObject({ exit: 1, err: expect.stringContaining('http://') });
  await runCli(['status', '--endpoints', `http://${address}`], { env: { QUORATE_TOKEN: 'secret' } });
  expect(received).toContain('Bearer secret');
});

it('tells clients that its nodes require TLS', async () => {
  expect(JSON.parse(String((await get('/v1/routing', MONITOR)).body))).toMatchObject({ tls: true });
});

it('audits an admin request that is rejected before it reaches its handler', async () => {
  const headers = { Authorization: `Bearer ${cluster.access.token}` };
  await rawRequest(cluster.endpoints[0]!, '/v1/admin/roles/broken', { method: 'PUT', headers, body: '{' });
  await expect
    .poll(() => cluster.logOf(cluster.nodes[0]!), { timeout: 10_000 })
    .toMatch(/"audit":true.*"root".*"path":"\/v1\/admin\/roles\/broken","status":400/);
});

it('replaces a lost root token without a restart', async () => {
  const lost = cluster.access.token!;
  const replacement = 'a-brand-new-root-token';
  writeFileSync(join(cluster.dir, 'certs/root.token'), replacement);
  await expect.poll(async () => (await get('/v1/admin/roles', replacement)).status, { timeout: 10_000 }).toBe(200);
  expect((await get('/v1/admin/roles', lost)).status).toBe(401);
});
