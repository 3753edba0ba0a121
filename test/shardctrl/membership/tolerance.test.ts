import { expect, test } from 'vitest';
import { poorlySpread, type ShardMap, toleranceOf } from '../../../src/shardctrl/index.ts';
import { mapOf } from '../support/map-of.ts';

const FIVE = ['n1', 'n2', 'n3', 'n4', 'n5'];
const THREE = FIVE.slice(0, 3);

/** One letter per node. */
const zones = (names: string) => Object.fromEntries([...names].map((zone, i) => [`n${i + 1}`, { zone }]));

const tolerance = (map: ShardMap, down: string[] = [], cut: string[] = []) =>
  toleranceOf(map, {
    counts: (node) => !down.includes(node),
    linked: (a, b) => !cut.includes([a, b].sort().join('-')),
  });

test('takes the weakest group, including the controller', () => {
  expect(tolerance(mapOf(FIVE, [FIVE]))).toEqual({ nodes: 2, hosts: null, zones: null });
  expect(tolerance(mapOf(FIVE, [FIVE, THREE])).nodes).toBe(1);
  expect(tolerance(mapOf(FIVE, [FIVE], { controller: THREE })).nodes).toBe(1);
});

test('subtracts the members that are down, and is never negative', () => {
  const map = mapOf(FIVE, [FIVE]);
  expect([1, 2, 3, 5].map((count) => tolerance(map, FIVE.slice(0, count)).nodes)).toEqual([1, 0, 0, 0]);
});

test('requires a member with links to a majority', () => {
  expect(tolerance(mapOf(THREE, [THREE]), [], ['n2-n3']).nodes).toBe(0);
  expect(tolerance(mapOf(FIVE, [FIVE]), [], ['n2-n3']).nodes).toBe(2);
  expect(tolerance(mapOf(FIVE, [FIVE]), [], ['n2-n3', 'n2-n4']).nodes).toBe(1);
});

test('tolerates no zone if a majority lies in one', () => {
  const labels = zones('abcab');
  expect(tolerance(mapOf(FIVE, [THREE], { labels }))).toEqual({ nodes: 1, hosts: null, zones: 1 });
  expect(tolerance(mapOf(FIVE, [THREE, ['n1', 'n2', 'n4']], { labels })).zones).toBe(0);
});

test('treats a node without the label as a domain of its own', () => {
  expect(tolerance(mapOf(THREE, [THREE], { labels: zones('a') })).zones).toBe(1);
});

test('finds a poor spread only if the usable nodes allow a better one', () => {
  const found = (names: string, down?: string) =>
    poorlySpread(mapOf(FIVE, [['n1', 'n2', 'n4']], { labels: zones(names) }), 'zone', (node) => node !== down);
  expect(found('abcab')).toEqual([{ group: 1, domain: 'a' }]);
  expect([found('abcab', 'n3'), found('abbab'), found('')]).toEqual([[], [], []]);
});
