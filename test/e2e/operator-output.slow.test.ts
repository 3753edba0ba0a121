/** Checks on real nodes that what the CLI and the API report matches what happened. The tests share one cluster. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { runCli } from '../kv/cli/run-cli.ts';
import { LocalCluster, until } from './support/local-cluster.ts';

let cluster: LocalCluster;
beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 2 });
});
afterAll(() => cluster.close());

const quorate = (line: string, env = {}) =>
  runCli(line.split(' '), { env: { QUORATE_ENDPOINTS: cluster.endpoints[0]!, ...env } });
const request = (path: string, init?: RequestInit) => fetch(cluster.endpoints[0] + path, init);

describe('operator output', () => {
  it('accepts a binary key in the form in which it was returned', async () => {
    const key = '+//+AA==';
    expect(await (await request('/v1/kv/%FB%FF%FE%00', { method: 'PUT', body: 'v' })).json()).toMatchObject({ key });
    expect(await (await request(`/v1/kv/${key}?enc=b64url`)).text()).toBe('v');
    expect(await (await request(`/v1/kv?enc=b64url&prefix=${key}`)).json()).toMatchObject({ items: [{ key }] });
    const body = JSON.stringify({ ops: [{ op: 'get', key: '-__-AA', key_encoding: 'base64' }] });
    expect(await (await request('/v1/batch', { method: 'POST', body })).json()).toMatchObject({
      results: [{ value: 'v' }],
    });
    expect((await quorate(`get ${key} --enc b64url`)).out).toBe('v');
  });

  it('shows the true shares of a small cluster, in the format of QUORATE_OUTPUT', async () => {
    for (const key of ['a', 'b']) await request(`/v1/kv/${key}`, { method: 'PUT', body: 'x'.repeat(100_000) });
    const { out } = await quorate('balance --dry-run', { QUORATE_OUTPUT: 'json' });
    expect(JSON.parse(out).shards).toMatchObject(Array(2).fill({ bytes_share: expect.closeTo(0.5) }));
  });

  it.each([
    ['node', '--config FILE'],
    ['reshard --shards 2 --max-pause 2h', 'quorate: --max-pause'],
    ['reshard --shards 2 --shards 3', '--shards: can be given only once'],
    ['shards members s1 --add n8 --add n9', 'n8'],
  ])('explains why `%s` fails', async (line, text) => {
    expect((await quorate(line)).err).toContain(text);
  });

  it.each([
    [3, 2],
    [2, 3],
  ])('changes the replication factor from %i to %i', async (from, to) => {
    const { exit, out, err } = await quorate(`reshard --replicas ${to} --watch`);
    expect(exit, err).toBe(0);
    expect(out).toMatch(new RegExp(`s1 ${from} → ${to} replicas .*: planned`));
    expect(err).toMatch(/s2 .* replicas .*: done/);
    expect((await cluster.map()).shards.map(({ members }) => members.length)).toEqual([to, to]);
  });

  it('never shows a killed node as healthy, and fails once the shards cannot serve', async () => {
    expect((await quorate('status')).exit).toBe(0);
    await cluster.kill(cluster.node('n3'));
    expect((await cluster.clusterView()).nodes[2]).toMatchObject({ id: 'n3', state: 'suspect' });
    await cluster.kill(cluster.node('n2'));
    await until('an outage', 20_000, async () => (await cluster.clusterView()).health.includes('cannot serve'));
    expect(await quorate('status')).toMatchObject({ exit: 1, out: expect.stringContaining('cannot serve') });
  });
});
