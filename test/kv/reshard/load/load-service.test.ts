/** Merging the load reports of all nodes. */

import { describe, expect, it } from 'vitest';
import type { CallResult } from '../../../../src/kv/cluster/rpc/rpc.ts';
import { pack } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import { encodeRates, encodeSizes, type LoadResponse } from '../../../../src/kv/reshard/load/load-codec.ts';
import type { LoadMeter } from '../../../../src/kv/reshard/load/load-meter.ts';
import { LoadService } from '../../../../src/kv/reshard/load/load-service.ts';
import type { ShardMap } from '../../../../src/shardctrl/index.ts';
import { completeMap } from '../../../shardctrl/support/map-of.ts';
import { stubRpc } from '../../cluster/rpc/stub-rpc.ts';

const MAP: ShardMap = completeMap({
  clusterId: 'c',
  epoch: 1,
  shards: [
    { id: 1, slots: [[0, 99]], members: [{ node: 'n1', replica: 1 }] },
    { id: 2, slots: [[100, 16_383]], members: [{ node: 'n2', replica: 1 }] },
  ],
  nodes: ['n1', 'n2', 'n3', 'n4'].map((id) => ({ id, http: id, peer: id, labels: {}, incarnation: id })),
});

const NOTHING: LoadResponse = { rates: Buffer.alloc(0), leads: [], keys: [], floor: 0, waits: { keys: [], floor: 0 } };
const key = (name: string, rate: number, excess = 0, deviation = 0) => ({
  key: Buffer.from(name),
  rate,
  excess,
  deviation,
});
const leads = (shard: number, term: number, bytes: number) => ({
  shard,
  term,
  sizes: encodeSizes([{ slot: shard === 1 ? 5 : 200, bytes }]),
});

/** Gathers on n1, which hosts nothing. Unlisted nodes do not respond. */
function gathered(reports: Readonly<Record<string, LoadResponse | 'nonsense'>>, down: readonly string[] = []) {
  const queried: string[] = [];
  const rpc = stubRpc({
    call: async (to: string): Promise<CallResult> => {
      queried.push(to);
      const report = reports[to];
      if (report === undefined) return { kind: 'lost' };
      return { kind: 'reply', body: report === 'nonsense' ? Buffer.from('x') : pack(report) };
    },
  });
  const service = new LoadService({
    host: { groups: () => [], get: () => undefined },
    rpc,
    meter: { slots: () => [], keys: () => ({ keys: [], floor: 0 }) } as unknown as LoadMeter,
    down: (node) => down.includes(node),
  });
  return service.gather(MAP, { sizes: true }, 1_000).then((load) => ({ load, queried }));
}

describe('LoadService', () => {
  it('sums rates and takes sizes from the leader with the highest term', async () => {
    const { load } = await gathered({
      n2: { ...NOTHING, rates: encodeRates([{ slot: 5, reads: 2, writes: 1 }]), leads: [leads(1, 3, 10)] },
      n3: { ...NOTHING, rates: encodeRates([{ slot: 5, reads: 4, writes: 0 }]), leads: [leads(1, 4, 30)] },
      n4: { ...NOTHING, leads: [leads(1, 2, 20), leads(2, 1, 7)] },
    });
    expect([load.reads[5], load.writes[5], load.bytes[5], load.bytes[200]]).toEqual([6, 1, 30, 7]);
    expect([load.silentNodes, load.silentShards]).toEqual([[], []]);
  });

  it('lists the nodes and shards without a valid report', async () => {
    const { load, queried } = await gathered({ n2: { ...NOTHING, leads: [leads(2, 1, 7)] }, n3: 'nonsense' }, ['n4']);
    expect([load.silentNodes, load.silentShards]).toEqual([['n3', 'n4'], [1]]);
    expect(queried).toEqual(['n2', 'n3']);
  });

  it('sums the waits', async () => {
    const { load } = await gathered({
      n2: { ...NOTHING, waits: { keys: [key('a', 3), key('b', 2)], floor: 0 } },
      n3: { ...NOTHING, waits: { keys: [key('b', 2)], floor: 0 } },
      n4: NOTHING,
    });
    expect(load.waits.map((one) => `${one.key} ${one.rate}`)).toEqual(['b 4', 'a 3']);
    expect(load.silentNodes).toEqual([]);
  });

  it('combines key errors, including the floors of nodes that omit a key', async () => {
    const { load } = await gathered({
      n2: { ...NOTHING, keys: [key('a', 10, 1, 3), key('b', 6)], floor: 0 },
      n3: { ...NOTHING, keys: [key('a', 20, 2, 4), key('c', 15, 0.5)], floor: 5 },
      n4: { ...NOTHING, keys: [key('b', 7, 0, 1)], floor: 2 },
    });
    expect(load.keys.map((one) => [String(one.key), one.rate, one.error])).toEqual([
      // Independent deviations add in quadrature: 3 and 4 give 5.
      ['a', 30, 1 + 2 + 2 + 2 * 5],
      ['c', 15, 0.5 + 2],
      ['b', 13, 5 + 2],
    ]);
  });
});
