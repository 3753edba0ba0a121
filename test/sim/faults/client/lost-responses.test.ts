import { expect, it } from 'vitest';
import type { KvCommand, KvResult } from '../../../../src/kv/storage/store/index.js';
import { slotOfKey } from '../../../../src/shardctrl/index.js';
import { SimScheduler } from '../../../support/clock.js';
import { SimRandom } from '../../../support/random.js';
import { Trace } from '../../common/trace.js';
import type { ReplicaView } from '../../invariants/invariant.js';
import { LostResponses } from './lost-responses.js';

const KEY = Buffer.from('k');
const put = (idempotency: object | null): KvCommand =>
  ({
    kind: 'put',
    key: KEY,
    value: Buffer.from('v'),
    condition: { kind: 'none' },
    idempotency,
  }) as unknown as KvCommand;
const stored = { kind: 'stored', revision: 1, version: 1, created: true } as unknown as KvResult;

it('drops the response to a write without an idempotency key, then deletes its key', async () => {
  const scheduler = new SimScheduler();
  const log: string[] = [];
  const fault = new LostResponses({
    scheduler,
    random: new SimRandom(1),
    trace: new Trace(scheduler, false),
    nodes: ['n1', 'n2', 'n3'].map((id) => ({ id })),
    leaders: () => [{ node: 'n2', group: 1, replica: { isReadyLeader: true } } as unknown as ReplicaView],
    network: { resetConnection: (a, b) => log.push(`${a} to ${b}`) },
    http: { resetConnections: () => log.push('clients') },
    remove: (slots) => log.push(`remove ${JSON.stringify(slots)}`),
  });
  const removed = `remove [[${slotOfKey(KEY)},${slotOfKey(KEY)}]]`;
  for (let i = 0; i < 30; i++) {
    fault.applied(put({}), stored, 1);
    fault.applied(put(null), { kind: 'precondition_failed' } as unknown as KvResult, 1);
  }
  await scheduler.runFor(1_000);
  expect(log).toEqual([]);
  const seen = new Set<string>();
  for (let i = 0; i < 30; i++) {
    fault.applied(put(null), stored, 1);
    await scheduler.runFor(1_600);
    if (log.length > 0) seen.add(log.splice(0).join(', '));
  }
  expect([...seen].sort()).toEqual([`clients, ${removed}`, `n1 to n2, n3 to n2, ${removed}`]);
});
