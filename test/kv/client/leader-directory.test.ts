/** Direct routing to shard leaders. */
import { expect, test } from 'vitest';
import { LeaderDirectory } from '../../../src/kv/client/calls/leader-directory.ts';
import { NotSent } from '../../../src/kv/client/index.ts';
import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { fixture, json, problem, type Reply, raw, stored } from './fake-cluster.ts';

/** Two shards with half of the slots each, led by n2 and n3. */
function view(epoch: number, leaders: { s1: string | null; s2: string | null } = { s1: 'n2', s2: 'n3' }) {
  const member = (node: string) => ({ node, role: 'follower', applied: 1, lag: 0, state: 'ok' });
  const shard = (id: 's1' | 's2', slots: string) => ({
    id,
    state: 'ok',
    slots,
    slot_count: 8192,
    members: ['n1', 'n2', 'n3'].map(member),
    leader: leaders[id],
    term: 1,
    keys: 0,
    bytes: 0,
  });
  const node = (id: string, http: string) => ({ id, http, peer: 'p:1', labels: {}, state: 'healthy', since: '' });
  return json(200, {
    cluster_id: 'c',
    epoch,
    health: 'fine',
    nodes: [node('n1', 'a:1'), node('n2', 'b:2'), node('n3', 'c:3'), node('n4', 'd:4')],
    shards: [shard('s1', '0-8191'), shard('s2', '8192-16383')],
    controller: { leader: 'n1', term: 1, members: ['n1'] },
  });
}

const LOW = 'key-0';
const HIGH = 'key-7';
const host = (url: string | undefined) => url?.slice(0, 'http://a:1'.length);

test('the test keys belong to different shards', () => {
  const slots = [LOW, HIGH].map((key) => slotOfKey(Buffer.from(key)) < 8192);
  expect(new Set(slots).size).toBe(2);
});

function direct(onKey: (url: string) => Reply, clusterView = () => view(1)) {
  const made = fixture((request) => (request.url.endsWith('/v1/cluster') ? clusterView() : onKey(request.url)), {
    direct: true,
  });
  const leaderOf = (key: string) => (slotOfKey(Buffer.from(key)) < 8192 ? 'http://b:2' : 'http://c:3');
  return { ...made, leaderOf, lookUps: () => made.sent.filter((request) => request.url.endsWith('/v1/cluster')) };
}

test('fetches the map once and routes each key to its leader', async () => {
  const { client, calls, leaderOf, lookUps } = direct(() => stored());
  await client.put(LOW, '1');
  for (let i = 0; i < 5; i++) {
    await client.put(LOW, '1');
    expect(host(calls().at(-1)?.url)).toBe(leaderOf(LOW));
    await client.put(HIGH, '1');
    expect(host(calls().at(-1)?.url)).toBe(leaderOf(HIGH));
  }
  expect(lookUps()).toHaveLength(1);
});

test('refreshes the map on a newer epoch', async () => {
  let epoch = 1;
  let leaders = { s1: 'n2', s2: 'n3' };
  const { client, calls, lookUps, clock } = direct(
    () => ({ ...stored(), headers: { etag: '"1"', 'x-quorate-epoch': String(epoch) } }),
    () => view(epoch, leaders),
  );
  await client.put(LOW, '1');
  await client.put(LOW, '1');
  expect(lookUps()).toHaveLength(1);
  epoch = 2;
  leaders = { s1: 'n4', s2: 'n4' };
  clock.nowMs += 1_000;
  await client.put(LOW, '1');
  expect(lookUps()).toHaveLength(2);
  await client.put(LOW, '1');
  expect(host(calls().at(-1)?.url)).toBe('http://d:4');
});

test('falls back to any node when the leader is unreachable', async () => {
  let leaders = { s1: 'n2', s2: 'n3' };
  let dead: string | null = null;
  const { client, calls, clock, leaderOf } = direct(
    (url) => (dead !== null && url.startsWith(dead) ? new NotSent('connect ECONNREFUSED') : stored()),
    () => view(1, leaders),
  );
  await client.put(LOW, '1');
  await client.put(LOW, '1');
  dead = leaderOf(LOW);
  leaders = { s1: 'n4', s2: 'n4' };
  clock.nowMs += 1_000;
  const before = calls().length;
  await client.put(LOW, '1');
  expect(calls().length).toBe(before + 2);
  await client.put(LOW, '1');
  expect(host(calls().at(-1)?.url)).toBe('http://d:4');
});

test('follows a leader hint', async () => {
  const shard = slotOfKey(Buffer.from(LOW)) < 8192 ? 's1' : 's2';
  let refused = false;
  const { client, calls, leaderOf } = direct((url) => {
    if (refused || !url.startsWith(leaderOf(LOW))) return stored();
    refused = true;
    return problem(503, 'unavailable', { shard, leader: 'n4' });
  });
  await client.put(HIGH, '1');
  await client.put(LOW, '1');
  expect(host(calls().at(-1)?.url)).toBe('http://d:4');
});

test('follows a moved slot before the map is refreshed', async () => {
  const [here, there] = slotOfKey(Buffer.from(LOW)) < 8192 ? ['s1', 's2'] : ['s2', 's1'];
  let rejections = 0;
  const { client, calls, leaderOf } = direct((url) => {
    if (!url.includes(LOW) || !url.startsWith(leaderOf(LOW))) return stored();
    rejections++;
    return problem(421, 'wrong_shard', { shard: there });
  });
  await client.put(HIGH, '1');
  for (let i = 0; i < 3; i++) {
    await client.put(LOW, '1');
    expect(host(calls().at(-1)?.url)).toBe(leaderOf(HIGH));
  }
  expect(rejections).toBe(1);
  expect(here).not.toBe(there);
});

test('remembers a leader hint for later reads', async () => {
  const shard = slotOfKey(Buffer.from(LOW)) < 8192 ? 's1' : 's2';
  const { client, calls } = direct((url) =>
    url.startsWith('http://d:4') ? raw('v') : problem(421, 'wrong_shard', { shard, leader: 'n4', slot: 1, epoch: 1 }),
  );
  await client.get(LOW).catch(() => null);
  const before = calls().length;
  expect(String((await client.get(LOW))?.value)).toBe('v');
  expect(String((await client.get(LOW))?.value)).toBe('v');
  expect(calls().length).toBeLessThanOrEqual(before + 3);
  expect(host(calls().at(-1)?.url)).toBe('http://d:4');
});

test('learns slot ownership from responses', async () => {
  const there = slotOfKey(Buffer.from(LOW)) < 8192 ? 's2' : 's1';
  const { client, calls, leaderOf } = direct(() => ({
    ...stored(),
    headers: { etag: '"1"', 'x-quorate-epoch': '1', 'x-quorate-shard': there },
  }));
  await client.put(HIGH, '1');
  await client.put(LOW, '1');
  expect(host(calls().at(-1)?.url)).toBe(leaderOf(LOW));
  await client.put(LOW, '1');
  expect(host(calls().at(-1)?.url)).toBe(leaderOf(HIGH));
});

test('works without a usable map', async () => {
  const { client } = direct(
    () => stored(),
    () => json(200, { nonsense: true }),
  );
  for (let i = 0; i < 4; i++) await expect(client.put(LOW, '1')).resolves.toMatchObject({ revision: '7' });
});

test('rejects an invalid endpoint', () => {
  expect(() => fixture(() => stored(), { endpoints: ['127.0.0.1:7001'] })).toThrow(
    'invalid endpoint "127.0.0.1:7001" (example: http://127.0.0.1:7001)',
  );
});

test.each([
  ['https://a:1', false, 'https://b:2'],
  ['http://a:1', true, 'https://b:2'],
  ['http://a:1', false, 'http://b:2'],
])('reaches the nodes behind %s, which report tls: %s, at %s', (endpoint, tls, expected) => {
  const directory = new LeaderDirectory({ endpoints: [endpoint], nowMs: () => 0, random: () => 0, direct: true });
  const shards = [{ id: 's1', slots: '0-16383', leader: 'n2' }];
  directory.update({ cluster_id: 'c', epoch: 1, tls, nodes: [{ id: 'n2', http: 'b:2' }], shards });
  expect(directory.pick(0, null)).toBe(expected);
});

test("fetches the map again when a hint names a new leader, to learn that leader's worker", () => {
  let nowMs = 0;
  const directory = new LeaderDirectory({
    endpoints: ['http://a:1'],
    direct: true,
    nowMs: () => nowMs,
    random: () => 0,
  });
  const nodes = [1, 2].map((i) => ({ id: `n${i}`, http: `a:${i}` }));
  directory.update({
    cluster_id: 'c',
    epoch: 1,
    nodes,
    shards: [{ id: 's1', slots: '0-16383', leader: 'n1', leader_worker: 3 }],
  });
  nowMs += 1_000;
  directory.setLeader('s1', 'n1');
  expect([directory.workerAt('http://a:1', 0), directory.takeRefresh()]).toEqual([3, false]);
  directory.setLeader('s1', 'n2');
  expect([directory.workerAt('http://a:2', 0), directory.takeRefresh()]).toEqual([undefined, true]);
});
