/** `quorate recover` while the nodes that are said to be lost may only be cut off from the survivor. */
import { expect, onTestFinished, test } from 'vitest';
import { type FakeReply, fakeNode, json, problem, runInProcess } from '../fake-node.ts';
import { CLUSTER, member } from './cluster-view.ts';

const NOT_NEEDED = { state: 'not_needed', confirm: null, groups: [] };

const viewWith = (n2: { http: string; state: string }, clusterId = CLUSTER.cluster_id) => ({
  ...CLUSTER,
  cluster_id: clusterId,
  nodes: [{ ...CLUSTER.nodes[1], http: n2.http }],
  shards: [{ ...CLUSTER.shards[0], members: [member('n2', 'follower', 1, 0, n2.state)] }],
});

/** Recovers on a survivor that sees n2 as down. `atN2` is the response at the address that n2 advertises. */
async function recover(atN2: (http: string) => FakeReply, ...flags: string[]) {
  const n2 = await fakeNode(({ headers }) => atN2(headers.host!));
  const view = viewWith({ http: new URL(n2.url).host, state: 'down' });
  const survivor = await fakeNode(({ method }) => json(200, method === 'GET' ? view : NOT_NEEDED));
  onTestFinished(async () => void (await Promise.all([n2.close(), survivor.close()])));
  const { exit, err } = await runInProcess(['recover', '--lost', 'n2', '--endpoints', survivor.url, ...flags]);
  return { exit, err, isSent: survivor.requests.some(({ method }) => method === 'POST') };
}

test.each([['--dry-run'], ['--confirm=1234']])('refuses %s if a lost node runs with its data', async (flag) => {
  expect(await recover((http) => json(200, viewWith({ http, state: 'ok' })), flag)).toEqual({
    exit: 1,
    err: expect.stringMatching(/n2 is not lost: http:\S+ reports that it is running with its data/),
    isSent: false,
  });
});

test.each<[string, (http: string) => FakeReply]>([
  ['belongs to another cluster', (http) => json(200, viewWith({ http, state: 'ok' }, 'beef'))],
  ['has only corrupt data', (http) => json(200, viewWith({ http, state: 'damaged' }))],
  ['rejects the request', () => problem(401, 'unauthenticated', 'unknown token')],
])('goes on if the node at a lost address %s', async (_, atN2) => {
  expect(await recover(atN2, '--dry-run')).toEqual({ exit: 0, err: '', isSent: true });
});
