/** Tests the division of descriptors and memory. */
import { expect, it, vi } from 'vitest';
import { Budget } from '../../../../src/kv/config/resources/budget.ts';
import { Usage } from '../../../../src/kv/config/resources/usage.ts';

const budgetOf = (openFiles: number, gib = 64, nodes = 1) =>
  new Budget({ openFiles, memoryBytes: gib * 2 ** 30, nodes });

it.each([
  [1_024, 1],
  [1_024, 3],
  [256, 1],
  [65_536, 9],
])('stays within %i descriptors for %i nodes with any number of replicas', (limit, nodes) => {
  const budget = budgetOf(limit, 64, nodes);
  expect(budget.replicas).toBeGreaterThan(10);
  for (let replicas = 0; replicas <= budget.openReplicas; replicas++) {
    // An idle node of a three-node cluster has 36 descriptors, plus three per replica.
    const used = 36 + 3 * replicas + budget.connections(replicas) + budget.handshakes + budget.unknownPeers;
    expect(nodes * used + limit / 5).toBeLessThan(limit);
  }
});

it('has the documented capacities', () => {
  const budgets = [budgetOf(1_024), budgetOf(65_536, 1), budgetOf(65_536, 8)];
  expect(budgets.map((budget) => [budget.replicas, budget.connections(3)])).toEqual([
    [85, 625],
    [48, 2_048],
    [384, 16_384],
  ]);
});

it('names every limit that is too low', () => {
  expect(budgetOf(1_024, 1).shortage(48)).toBeNull();
  expect(budgetOf(1_024, 1).shortage(351)).toMatch(/from 1024 to 4096 and its memory from 1024 to 8192 MiB$/);
});

it('takes descriptors from clients as replicas are added, and warns once about too many', () => {
  const [host, event, setLimit] = [{ size: 3 }, vi.fn(), vi.fn()];
  const connections = { open: 0, setLimit };
  const usage = new Usage({ self: 'n1', budget: budgetOf(1_024), host, maps: { map: null }, connections, event });
  host.size = 100;
  usage.update();
  usage.update();
  expect(setLimit.mock.calls.flat()).toEqual([625, 128, 128]);
  expect(event.mock.calls).toEqual([['warn', expect.stringContaining('ulimit -n'), {}]]);
});

it('divides the memory among workers in whole KiB, and leaves each its own descriptors', () => {
  const resources = { openFiles: 1_024, memoryBytes: 2 ** 31, nodes: 1 };
  const share = new Budget({ ...resources, workers: 3 });
  expect([share.memoryBytes, share.openReplicas]).toEqual([699_050 * 1024, new Budget(resources).openReplicas]);
});
