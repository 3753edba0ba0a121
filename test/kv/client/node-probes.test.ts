import { expect, it } from 'vitest';
import { LeaderDirectory } from '../../../src/kv/client/calls/leader-directory.ts';
import { NodeProbes } from '../../../src/kv/client/calls/node-probes.ts';
import { systemClock } from '../../../src/kv/client/system-ports.ts';
import type { HttpSend } from '../../../src/kv/client/transport/http-send.ts';

const [REPORTER, FOREIGN, OWN] = ['http://reporter', 'http://foreign', 'http://own'];

it.each([
  ['rejects the probe', 421],
  ['is behind a proxy that drops the request header', 200],
])('does not retry a call for a lost shard on a node of another cluster that %s', async (_, status) => {
  const named: (string | undefined)[] = [];
  const send: HttpSend = async ({ url, headers }) => {
    named.push(headers['X-Quorate-Cluster']);
    const isForeign = url.startsWith(FOREIGN);
    const cluster = isForeign ? 'theirs' : 'ours';
    return { status: isForeign ? status : 200, headers: { 'x-quorate-cluster': cluster }, body: Buffer.alloc(0) };
  };
  const endpoints = [REPORTER, FOREIGN, OWN];
  const directory = new LeaderDirectory({ endpoints, nowMs: () => 0, random: () => 0, direct: false, fallback: false });
  const probes = new NodeProbes({ send, clock: systemClock, directory, identity: { id: 'ours' } });

  expect(await probes.alternativeFor('s1', new Set([REPORTER]))).toBe(OWN);
  expect(await probes.alternativeFor('s1', new Set([REPORTER, OWN]))).toBeNull();
  expect(named).toEqual(['ours', 'ours', 'ours']);
});
