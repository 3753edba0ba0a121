/** Symmetric and asymmetric network partitions. */

import type { SeededRandom } from '../../../seeded-random.ts';
import { bothWays, type Direction, directionName } from '../network/links.ts';
import { drawVictims, type Nemesis, names } from './nemesis.ts';

export interface Shape {
  readonly what: string;
  readonly cuts: readonly Direction[];
}

/** `ids` is already shuffled. */
type Draw = (ids: readonly string[], random: SeededRandom) => Shape;

const isolate: Draw = ([isolated = '', ...others]) => ({
  what: `${isolated} isolated`,
  cuts: bothWays([isolated], others),
});

/** Cuts some of one node's links, either inbound or outbound. */
const oneWay: Draw = ([from = '', ...others], random) => {
  const inbound = random.chance(0.5);
  const victims = others.slice(0, random.int(1, others.length));
  const cuts = victims.map((to) => (inbound ? { from: to, to: from } : { from, to }));
  return { what: `one-way, ${cuts.map(directionName).join(' ')} cut`, cuts };
};

const halves: Draw = (ids) => {
  const smaller = ids.slice(0, Math.floor(ids.length / 2));
  const larger = ids.slice(smaller.length);
  return { what: `${names(smaller)} | ${names(larger)}`, cuts: bothWays(smaller, larger) };
};

/** Each node reaches a different majority. Below five nodes, each receives only from its predecessor. */
const ring: Draw = (ids) => {
  const count = ids.length;
  const reach = Math.ceil(Math.floor(count / 2) / 2);
  const cuts = ids.flatMap((from, i) =>
    ids.flatMap((to, j) => {
      const ahead = (j - i + count) % count;
      const connected = count < 5 ? ahead === 1 : Math.min(ahead, count - ahead) <= reach;
      return i === j || connected ? [] : [{ from, to }];
    }),
  );
  return { what: `ring ${ids.join('-')}`, cuts };
};

/** Two disconnected halves and one node that reaches both. */
const bridge: Draw = ([middle = '', ...others]) => {
  const left = others.slice(0, Math.floor(others.length / 2));
  const right = others.slice(left.length);
  return { what: `${names(left)} | ${middle} | ${names(right)}`, cuts: bothWays(left, right) };
};

const nemesis = (variant: string, description: string, draw: Draw): Nemesis => ({
  name: `partition:${variant}`,
  description,
  needs: [],
  inject: async (context) => {
    const { testbed, random } = context;
    const { what, cuts } = draw(drawVictims(context, testbed.ids), random);
    await testbed.links.set(cuts, { cut: true });
    return { what: `partition ${what}` };
  },
});

export const PARTITIONS: readonly Nemesis[] = [
  nemesis('isolate', 'one node cut off from all others', isolate),
  nemesis('one-way', 'inbound or outbound links of one node cut', oneWay),
  nemesis('halves', 'two halves, of which at most one has a majority', halves),
  nemesis('ring', 'each node reaches only its neighbors', ring),
  nemesis('bridge', 'two halves joined by one node', bridge),
];
