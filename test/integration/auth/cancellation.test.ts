/** Work that waits ends when its client goes or loses its token, and requests cannot multiply their cost. */
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { ControllerClient } from '../../../src/kv/cluster/map/controller-client.ts';
import { Rpc } from '../../../src/kv/cluster/rpc/rpc.ts';
import { Method } from '../../../src/kv/cluster/rpc/typed-rpc.ts';
import { Replica } from '../../../src/raft/runtime/replica.ts';
import { CONTROLLER_GROUP } from '../../../src/shardctrl/index.ts';
import { serveRequest } from '../../support/sim-api.ts';
import { ROOT_TOKEN } from '../../support/sim-auth.ts';
import { type SecureCluster, secureCluster } from './secure-cluster.ts';

let secure: SecureCluster;
beforeEach(async () => {
  secure = await secureCluster();
});
afterEach(() => {
  vi.restoreAllMocks();
  expect(secure.cluster.errors).toEqual([]);
});

function send(token: string, line: string, body = '', isClientGone = () => false) {
  const [method, url] = line.split(' ') as [string, string];
  const headers = { Authorization: `Bearer ${token}` };
  return serveRequest(secure.cluster.node('n1'), { method, url, headers, body: Buffer.from(body), isClientGone });
}

/** Makes the shards reject every read and write, while the controller keeps working. */
function stallShards(): void {
  const { read, propose } = Replica.prototype;
  vi.spyOn(Replica.prototype, 'read').mockImplementation(function (this: Replica, ...args) {
    if (this.group === CONTROLLER_GROUP) read.apply(this, args);
  });
  vi.spyOn(Replica.prototype, 'propose').mockImplementation(function (this: Replica, ...args) {
    if (this.group === CONTROLLER_GROUP) propose.apply(this, args);
  });
}

describe.each([
  ['GET /v1/kv/a?', ''],
  ['GET /v1/kv?', ''],
  ['DELETE /v1/kv?prefix=a&', ''],
  ['GET /v1/watch?initial=true&', ''],
  ['POST /v1/txn?', '{"success":[{"op":"get","key":"{a}1"}]}'],
  ['GET /v1/cluster/map?wait_epoch=1000&', ''],
  ['POST /v1/admin/backups?', ''],
])('%stimeout=60s', (line, body) => {
  /** Returns the status with which the request ends after `cancel`. */
  async function statusAfter(cancel: (tokenId: string) => unknown, isClientGone?: () => boolean): Promise<number> {
    const { cluster, asRoot } = secure;
    const { id, token } = (await asRoot('POST /v1/admin/tokens', { name: 'other', roles: ['admin'] })).json();
    stallShards();
    const ended = vi.fn();
    const response = send(token, `${line}timeout=60s`, body, isClientGone).finally(ended);
    await cluster.scheduler.runFor(1_000);
    expect(ended).not.toHaveBeenCalled();
    await cancel(id);
    return (await cluster.settle(response, 5_000)).status;
  }

  it('ends when its client goes', { tags: 'slow' }, async () => {
    const isClientGone = vi.fn(() => false);
    expect(await statusAfter(() => isClientGone.mockReturnValue(true), isClientGone)).toBe(503);
  });

  it('ends when its token is revoked', { tags: 'slow' }, async () => {
    expect(await statusAfter((id) => secure.asRoot(`DELETE /v1/admin/tokens/${id}`))).toBe(401);
  });
});

it('reports an unknown outcome for a write in flight whose token is revoked', async () => {
  const { id, token } = await secure.issue();
  expect((await secure.call(token, 'PUT /v1/kv/app/a', { body: 1 })).status).toBe(201);
  stallShards();
  const response = send(token, 'PUT /v1/kv/app/a?timeout=60s', 'v');
  await secure.cluster.scheduler.runFor(500);
  await secure.asRoot(`DELETE /v1/admin/tokens/${id}`);
  expect((await secure.cluster.settle(response, 2_000)).status).toBe(504);
});

it('shares the polls of routing requests with a short timeout', { tags: 'slow' }, async () => {
  const rpcs = vi.spyOn(Rpc.prototype, 'request');
  await secure.cluster.settle(
    Promise.all(Array.from({ length: 200 }, (_, i) => send(ROOT_TOKEN, `GET /v1/routing?timeout=${100 + i}ms`))),
  );
  const toPeers = rpcs.mock.calls.filter(([to], i) => to !== (rpcs.mock.contexts[i] as Rpc).self);
  expect(toPeers.filter(([, { id }]) => id === Method.NodeReport).length).toBeLessThanOrEqual(6);
});

it("runs few of one token's monitoring requests at once, and another token's without delay", {
  tags: 'slow',
}, async () => {
  const { cluster, asRoot } = secure;
  const { token } = (await asRoot('POST /v1/admin/tokens', { name: 'observer', roles: ['monitor'] })).json();
  const queries = vi.spyOn(ControllerClient.prototype, 'plan');
  const flood = Promise.all(Array.from({ length: 200 }, () => send(token, 'GET /v1/admin/plans')));
  expect((await asRoot('GET /v1/admin/plans')).status).toBe(200);
  expect(queries.mock.calls.length).toBeLessThan(50);
  expect(new Set((await cluster.settle(flood)).map(({ status }) => status))).toEqual(new Set([200]));
});
