/** A node without the `auth` settings must not open a cluster that requires tokens. */
import { describe, expect, it } from 'vitest';
import { MAX_ROLLOUT_PAUSE_MS } from '../../../src/kv/auth/open-access.ts';
import type { ExchangeResponse } from '../../support/http-exchange.ts';
import { serveRequest } from '../../support/sim-api.ts';
import { authSettings, ROOT_TOKEN } from '../../support/sim-auth.ts';
import { type SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { addressOf } from '../../support/sim-machine.ts';
import { CACHE_MS, secureCluster } from './secure-cluster.ts';

const STRANGER = 'no-token-of-this-cluster';
const ALL = ['n1', 'n2', 'n3'];

async function restart(cluster: SimCluster, id: string, auth: 'with auth' | 'without auth'): Promise<void> {
  cluster.kill(id);
  cluster.machine(id).auth = auth === 'with auth' ? authSettings(CACHE_MS) : undefined;
  await cluster.start(id);
}

async function joinWithoutAuth(cluster: SimCluster, id: string): Promise<void> {
  cluster.add(id, [addressOf('n1')]);
  cluster.machine(id).auth = undefined;
  await cluster.start(id);
}

async function authFindings(cluster: SimCluster) {
  const { findings } = unwrap(await cluster.settle(cluster.node('n1').admin.cluster({}, 5_000)));
  return findings.filter(({ code }) => code.startsWith('auth_'));
}

const isRefusing = (cluster: SimCluster, id: string): boolean => cluster.node(id).auth.refusal !== null;

describe('in a cluster that requires tokens', () => {
  it('a node that joins without auth serves nothing, is not ready, and is reported', async () => {
    const { cluster, call, asRoot } = await secureCluster();
    await asRoot('PUT /v1/kv/secret', 'x');
    await joinWithoutAuth(cluster, 'n4');
    await cluster.until(() => cluster.node('n4').maps.map !== null, 'n4 to join');
    for (const line of ['GET /v1/kv/secret', 'GET /v1/admin/tokens', 'GET /v1/cluster', 'GET /readyz?serving']) {
      const response = await call(STRANGER, line, { node: 'n4' });
      expect([response.status, response.json().detail]).toEqual([503, expect.stringContaining('auth.root_token_file')]);
    }
    await cluster.scheduler.runFor(2_000);
    expect(await authFindings(cluster)).toMatchObject([
      { code: 'auth_missing', blocks_stop: true, message: expect.stringMatching(/^n4 has no auth/) },
    ]);
    await restart(cluster, 'n4', 'with auth');
    await cluster.untilHealthy();
    expect((await call(ROOT_TOKEN, 'GET /v1/kv/secret', { node: 'n4' })).status).toBe(200);
  });

  it('requests that arrive before such a node has heard from the cluster never run', { tags: 'slow' }, async () => {
    const { cluster, asRoot } = await secureCluster();
    await asRoot('PUT /v1/kv/secret', 'x');
    const requests: [method: string, url: string, body?: unknown][] = [
      ['GET', '/v1/kv/secret'],
      ['PUT', '/v1/kv/planted', 1],
      ['GET', '/v1/kv?prefix='],
      ['GET', '/v1/watch?prefix=&initial=true'],
      ['DELETE', '/v1/kv?prefix=s'],
      ['POST', '/v1/batch', { ops: [{ op: 'put', key: 'planted', value: '' }] }],
      ['POST', '/v1/txn', { success: [{ op: 'get', key: 'secret' }] }],
      ['POST', '/v1/txn', { success: ['planted', 'b', 'c'].map((key) => ({ op: 'put', key, value: '' })) }],
      ['POST', '/v1/leases', { ttl: '10s' }],
      ['POST', '/v1/admin/tokens', { name: 'planted', roles: ['admin'] }],
      ['GET', '/v1/admin/tokens'],
      ['GET', '/v1/admin/settings'],
    ];
    cluster.add('n4', [addressOf('n1')]);
    cluster.machine('n4').auth = undefined;
    cluster.isolate('n4');
    const node = await cluster.start('n4');
    const sent: Promise<string>[] = [];
    for (let ms = 0; node.maps.map === null; ms += 5) {
      if (ms === 200) cluster.heal();
      for (const [method, url, json] of requests) {
        const body = Buffer.from(JSON.stringify(json) ?? '');
        const headers = { Authorization: `Bearer ${STRANGER}` };
        // A batch reports the status of each operation in its body.
        const statusOf = ({ status, body }: ExchangeResponse) =>
          url === '/v1/batch' && status === 200 ? JSON.parse(String(body)).results[0].status : status;
        sent.push(
          serveRequest(node, { method, url, headers, body }).then((got) => `${statusOf(got)} ${method} ${url}`),
        );
      }
      await cluster.scheduler.runFor(5);
    }
    const served = (await cluster.settle(Promise.all(sent))).filter((line) => !/^(?:503|429)/.test(line));
    expect([...new Set(served)]).toEqual([]);
    expect((await asRoot('GET /v1/kv?prefix=')).json().items).toMatchObject([{ key: 'secret' }]);
    expect((await asRoot('GET /v1/admin/tokens')).json().tokens).toEqual([]);
  });

  it('members that restart without auth refuse, even as a majority', { tags: 'slow' }, async () => {
    const { cluster, statusAt } = await secureCluster();
    cluster.kill('n1');
    for (const id of ['n2', 'n3']) await restart(cluster, id, 'without auth');
    expect(await statusAt('n2', STRANGER)).toBe(503);
    await cluster.scheduler.runFor(20_000);
    expect([await statusAt('n2', STRANGER), await statusAt('n3', STRANGER)]).toEqual([503, 503]);
  });

  it('new nodes without auth cannot outvote the members', { tags: 'slow' }, async () => {
    const { cluster } = await secureCluster();
    const added = ['n4', 'n5', 'n6', 'n7'];
    for (const id of added) await joinWithoutAuth(cluster, id);
    await cluster.until(() => added.every((id) => cluster.node(id).maps.map?.nodes.length === 7), 'all to join');
    for (const id of [...ALL, ...added]) cluster.kill(id);
    for (const id of added) await cluster.start(id);
    await cluster.scheduler.runFor(10_000);
    expect(added.filter((id) => isRefusing(cluster, id))).toEqual(added);
  });

  it('authentication is off once every node runs without auth', { tags: 'slow' }, async () => {
    const { cluster, statusAt } = await secureCluster();
    for (const id of ALL) await restart(cluster, id, 'without auth');
    await cluster.untilHealthy();
    for (const id of ALL) expect(await statusAt(id, STRANGER)).toBe(200);
    for (const id of ALL) cluster.kill(id);
    await cluster.start('n1');
    expect(await statusAt('n1', STRANGER)).toBe(200);
  });
});

describe('turning authentication on node by node', { tags: 'slow' }, () => {
  it('keeps every node in service, and is reported until it is complete', async () => {
    const { cluster, call, statusAt } = await secureCluster({ open: true });
    for (const [i, id] of ALL.entries()) {
      await restart(cluster, id, 'with auth');
      await cluster.untilHealthy();
      await cluster.scheduler.runFor(5_000);
      for (const node of ALL) expect((await call(ROOT_TOKEN, 'PUT /v1/kv/k', { node })).status).toBeLessThan(300);
      const message = expect.stringContaining(`${ALL.slice(i + 1).join(', ')} serve`);
      expect(await authFindings(cluster)).toMatchObject(
        id === 'n3' ? [] : [{ code: 'auth_incomplete', blocks_stop: false, message }],
      );
    }
    for (const id of ALL) expect(await statusAt(id, STRANGER)).toBe(401);
  });

  it('closes a node that was forgotten, with its watches', async () => {
    const { cluster, watch, statusAt } = await secureCluster({ open: true });
    const seen = await watch(STRANGER, 'prefix=', 'n3');
    for (const id of ['n1', 'n2']) await restart(cluster, id, 'with auth');
    await cluster.until(() => isRefusing(cluster, 'n3'), 'n3 to refuse', MAX_ROLLOUT_PAUSE_MS + 5_000);
    await cluster.until(() => seen.ended, 'the watch to end', 1_000);
    expect(await statusAt('n3', STRANGER)).toBe(503);
  });

  it('can be tried on one node for any time, and taken back', async () => {
    const { cluster, statusAt } = await secureCluster({ open: true });
    await restart(cluster, 'n1', 'with auth');
    await cluster.scheduler.runFor(MAX_ROLLOUT_PAUSE_MS + 5_000);
    expect(await statusAt('n2', STRANGER)).toBe(200);
    await restart(cluster, 'n1', 'without auth');
    await cluster.untilHealthy();
    expect(await statusAt('n1', STRANGER)).toBe(200);
  });
});
