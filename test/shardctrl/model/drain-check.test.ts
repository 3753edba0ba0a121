import { expect, it } from 'vitest';
import { checkDrain } from '../../../src/shardctrl/model/drain-check.ts';

const S1 = { name: 's1', members: ['n1', 'n2', 'n3'], size: 3 };

const check = (nodes: number, leaving: string[], down: string[] = [], group: object = {}) =>
  checkDrain(
    {
      nodes: Array.from({ length: nodes }, (_, i) => `n${i + 1}`),
      isRunning: (node) => !down.includes(node),
      groups: [{ ...S1, ...group }],
    },
    leaving,
  );

it('accepts a drain that leaves enough running nodes, also of a node that is down', () => {
  expect([check(4, ['n1']), check(4, ['n1'], ['n1']), check(5, ['n4', 'n5'])]).toEqual([null, null, null]);
});

it('says how many nodes are missing', () => {
  expect(check(4, ['n1', 'n4'])).toBe(
    "s1 has 3 replicas, and only 2 nodes would be left: add 1 more node first, or remove a replica from each with 'quorate reshard --replicas'",
  );
});

it('does not count the nodes that are down', () => {
  expect(check(4, ['n3'], ['n4'])).toContain('only 2 running nodes would be left, because n4 is down');
});

it("needs a majority in the node's shards, and in no others", () => {
  expect(check(7, ['n1'], ['n2', 'n3'])).toContain('s1 has no majority while n2, n3 are down');
  expect(check(7, ['n4'], ['n2', 'n3'])).toBeNull();
});

it('needs a majority in a shard that the node is joining', () => {
  expect(check(7, ['n4'], ['n2', 'n3'], { target: ['n1', 'n2', 'n4'] })).toContain('s1 has no majority');
});

it('needs a majority among the members that a change in flight may have left', () => {
  expect(check(5, ['n1'], ['n3'], { target: ['n2', 'n3'] })).toContain('s1 has no majority while n3 is down');
});
