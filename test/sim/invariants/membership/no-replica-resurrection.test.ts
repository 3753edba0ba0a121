import { describe, expect, it } from 'vitest';
import type { ShardMap } from '../../../../src/shardctrl/index.ts';
import { NoReplicaResurrection } from './no-replica-resurrection.ts';

describe('NoReplicaResurrection', () => {
  const map = { shards: [{ id: 1, members: [{ node: 'n1', replica: 1 }] }] } as unknown as ShardMap;

  it.each([
    ['detects the same replica', [1, 2], [1, 2], false],
    ['detects the same replica of a retired shard', [2, 1], [2, 1], false],
    ['accepts a new id', [1, 2], [1, 3], true],
    ['accepts a replica that is still a member', [1, 1], [1, 1], true],
    ['accepts the controller', [0, 1], [0, 1], true],
  ] as const)('after a removal, %s', (_what, [group, id], [newGroup, newId], holds) => {
    const failed: string[] = [];
    const invariant = new NoReplicaResurrection(
      () => map,
      (what) => failed.push(what),
    );
    invariant.removed(group, id);
    invariant.created(newGroup, newId);
    expect(failed.length === 0).toBe(holds);
  });
});
