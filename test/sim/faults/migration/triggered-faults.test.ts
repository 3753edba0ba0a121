import { describe, expect, it } from 'vitest';
import { Method, pack } from '../../../../src/kv/cluster/rpc/typed-rpc.js';
import { encodeCommand, type KvCommand } from '../../../../src/kv/storage/store/index.js';
import { SimScheduler } from '../../../support/clock.js';
import { SimNetwork } from '../../../support/network.js';
import { SimRandom } from '../../../support/random.js';
import { HEADER_BYTES } from '../../../support/transport/rpc-frames.js';
import { Trace } from '../../common/trace.js';
import type { Fault } from '../catalog.js';
import { TriggeredFaults } from './triggered-faults.js';

const MOVE = 7;
const begun: KvCommand = { kind: 'begin_export', move: MOVE, slots: [[1, 2]] };
const page = (records: number): KvCommand => ({
  kind: 'page',
  move: MOVE,
  slots: [[1, 2]],
  records: Array.from({ length: records }, () => Buffer.alloc(1)),
});

function setup(faults: readonly Fault[]) {
  const scheduler = new SimScheduler();
  const random = new SimRandom(5);
  const network = new SimNetwork(scheduler, random);
  const traffic: string[] = [];
  const triggered = new TriggeredFaults({
    scheduler,
    network,
    random,
    faults: new Set(faults),
    leaders: () => [],
    transferLeader: () => {},
    targetSlots: (_, what) => traffic.push(what),
    trace: new Trace(scheduler, false),
  });
  return { scheduler, network, traffic, triggered };
}

/** Returns the client traffic triggered by the pages of one move. */
async function bursts(faults: readonly Fault[], pages: number, records: number): Promise<string[]> {
  const { scheduler, traffic, triggered } = setup(faults);
  triggered.applied(begun, { kind: 'ok' }, 1);
  for (let i = 0; i < pages; i++) triggered.applied(page(records), { kind: 'ok' }, 2);
  await scheduler.runFor(1_000);
  return traffic.filter((what) => what !== 'short_lived' && what !== 'transactions');
}

describe('TriggeredFaults', () => {
  it('triggers traffic on a page, a limited number of times per move', async () => {
    const traffic = await bursts(['migration_traffic'], 100, 1);
    expect(traffic.length).toBeGreaterThan(0);
    expect(traffic.length).toBeLessThan(3);
    expect(new Set(traffic)).toEqual(new Set(['remove']));
  });

  it('ignores empty pages, and does nothing unless enabled', async () => {
    expect(await bursts(['migration_traffic'], 100, 0)).toEqual([]);
    expect(await bursts(['kill'], 100, 1)).toEqual([]);
  });
});

it('directs short-lived keys and transactions at slots that are about to be copied', () => {
  const traffic = (faults: readonly Fault[]): ReadonlySet<string> => {
    const { triggered, traffic } = setup(faults);
    for (let i = 0; i < 20; i++) triggered.applied(begun, { kind: 'ok' }, 1);
    return new Set(traffic);
  };
  expect(traffic(['migration_traffic'])).toEqual(new Set(['short_lived', 'transactions']));
  expect(traffic(['kill'])).toEqual(new Set());
});

describe('late_install', () => {
  const install = (move: number): Buffer => {
    const header = Buffer.alloc(HEADER_BYTES);
    header[2] = Method.Page;
    const command = {
      kind: 'install',
      move,
      slots: [[1, 2]],
      round: 1,
      digest: '0'.repeat(32),
      revision: 1,
      clockMs: 0,
    } as const;
    return Buffer.concat([header, pack({ shard: 2, commands: [new Uint8Array(encodeCommand(command, 0))] })]);
  };
  const freeze: KvCommand = { kind: 'freeze', move: MOVE, slots: [[1, 2]], round: 1 };
  const receipt = {
    index: 1,
    keys: 0,
    bytes: 0,
    idempotencyRecords: 0,
    digest: '0'.repeat(32),
    revision: 1,
    clockMs: 0,
  };

  it('delays every Install of the frozen move for a limited time', async () => {
    const { triggered, network, scheduler } = setup(['late_install']);
    triggered.applied(begun, { kind: 'ok' }, 1);
    expect(network.rpcDelayMs(install(MOVE))).toBeNull();
    for (let i = 0; i < 20; i++) triggered.applied(freeze, { kind: 'frozen', receipt }, 1);
    expect(network.rpcDelayMs(install(MOVE))).toBeGreaterThan(0);
    expect(network.rpcDelayMs(install(MOVE))).toBeGreaterThan(0);
    expect(network.rpcDelayMs(install(MOVE + 1))).toBeNull();
    await scheduler.runFor(7_000);
    expect(network.rpcDelayMs(install(MOVE))).toBeNull();
  });
});
