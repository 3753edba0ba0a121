import { expect, it } from 'vitest';
import { readState } from '../../../../src/kv/cluster/replica/state-access.ts';
import type { Replica, ReplicaHost } from '../../../../src/raft/index.ts';

it.each([
  ['a snapshot has replaced the state', { machine: {} }],
  ['the node is stopping', { stopped: true }],
])('ignores a read error if %s', async (_, change) => {
  const replica = { machine: {}, stopped: false } as Replica;
  const host = { get: (_group) => replica } as ReplicaHost;
  const read = () => readState(host, replica, () => Promise.reject(new Error('the engine is closed')));
  await expect(read()).rejects.toThrow('the engine is closed');
  const interrupted = read();
  Object.assign(replica, change);
  expect(await interrupted).toBe(null);
});
