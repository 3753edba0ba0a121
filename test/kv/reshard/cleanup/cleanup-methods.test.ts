/** Collecting the cleanup status of all nodes. */
import { expect, it } from 'vitest';
import { cleanupStatus } from '../../../../src/kv/reshard/cleanup/cleanup-methods.ts';

it('lists replicas by shard number', async () => {
  const request = async (node: string) => ({
    kind: 'reply',
    value: ['s10', 's3'].map((shard) => ({ shard, node, phase: 'retained', bytes: 1 })),
  });
  const peers = { rpc: { request }, maps: { map: { nodes: [{ id: 'n1' }, { id: 'n2' }] } }, isDown: () => false };
  const { replicas } = await cleanupStatus(peers as never);
  expect(replicas.map(({ shard, node }) => `${shard} ${node}`)).toEqual(['s3 n1', 's3 n2', 's10 n1', 's10 n2']);
});
