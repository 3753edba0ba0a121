import { describe, expect, it } from 'vitest';
import { Method, pack } from '../../../../src/kv/rpc/typed-rpc.js';
import { encodeCommand, type KvCommand } from '../../../../src/kv/store/index.js';
import { SimScheduler } from '../../../support/clock.js';
import { SimNetwork } from '../../../support/network.js';
import { SimRandom } from '../../../support/random.js';
import { HEADER_BYTES } from '../../../support/rpc-frames.js';
import { Trace } from '../../common/trace.js';
import type { Fault } from '../catalog.js';
import { Ambush } from './triggered-faults.js';

const MOVE = 7;
const begun: KvCommand = { kind: 'begin_export', move: MOVE, slots: [[1, 2]] };
const page = (records: number): KvCommand => ({
  kind: 'page',
  move: MOVE,
  slots: [[1, 2]],
  records: Array.from({ length: records }, () => Buffer.alloc(1)),
});

function ambushed(faults: readonly Fault[]) {
  const scheduler = new SimScheduler();
  const random = new SimRandom(5);
  const network = new SimNetwork(scheduler, random);
  const asked: string[] = [];
  const ambush = new Ambush({
    scheduler,
    network,
    random,
    faults: new Set(faults),
    leaders: () => [],
    handOver: () => {},
    hurry: (_, what) => asked.push(what),
    trace: new Trace(scheduler, false),
  });
  return { scheduler, network, asked, ambush };
}

/** Returns the client traffic triggered by the pages of one move. */
async function hastes(faults: readonly Fault[], pages: number, records: number): Promise<string[]> {
  const { scheduler, asked, ambush } = ambushed(faults);
  ambush.applied(begun, { kind: 'ok' }, 1);
  for (let i = 0; i < pages; i++) ambush.applied(page(records), { kind: 'ok' }, 2);
  await scheduler.runFor(1_000);
  return asked.filter((what) => what !== 'lend');
}

describe('TriggeredFaults', () => {
  it('triggers traffic on a page, a limited number of times per move', async () => {
    const asked = await hastes(['haste'], 100, 1);
    expect(asked.length).toBeGreaterThan(0);
    expect(asked.length).toBeLessThan(3);
    expect(new Set(asked)).toEqual(new Set(['remove']));
  });

  it('ignores empty pages, and does nothing unless enabled', async () => {
    expect(await hastes(['haste'], 100, 0)).toEqual([]);
    expect(await hastes(['kill'], 100, 1)).toEqual([]);
  });
});

it('writes short-lived keys into slots that are about to be copied', () => {
  const asked = (faults: readonly Fault[]): ReadonlySet<string> => {
    const { ambush, asked } = ambushed(faults);
    for (let i = 0; i < 20; i++) ambush.applied(begun, { kind: 'ok' }, 1);
    return new Set(asked);
  };
  expect(asked(['haste'])).toEqual(new Set(['lend']));
  expect(asked(['kill'])).toEqual(new Set());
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
      clock_ms: 0,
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
    clock_ms: 0,
  };

  it('delays every Install of the frozen move for a limited time', async () => {
    const { ambush, network, scheduler } = ambushed(['late_install']);
    ambush.applied(begun, { kind: 'ok' }, 1);
    expect(network.rpcDelayMs(install(MOVE))).toBeNull();
    for (let i = 0; i < 20; i++) ambush.applied(freeze, { kind: 'frozen', receipt }, 1);
    expect(network.rpcDelayMs(install(MOVE))).toBeGreaterThan(0);
    expect(network.rpcDelayMs(install(MOVE))).toBeGreaterThan(0);
    expect(network.rpcDelayMs(install(MOVE + 1))).toBeNull();
    await scheduler.runFor(7_000);
    expect(network.rpcDelayMs(install(MOVE))).toBeNull();
  });
});
