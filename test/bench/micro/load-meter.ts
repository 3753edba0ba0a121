/**
 * Measures the load meter's CPU time per request. The `nothing` case is the loop overhead.
 *
 *   node test/bench/micro/load-meter.ts
 */

import { systemClock, systemRandom } from '../../../src/kv/node/system-ports.ts';
import { LoadMeter } from '../../../src/kv/reshard/load/load-meter.ts';
import { slotOfKey } from '../../../src/shardctrl/index.ts';

const KEYS = 100_000;
const ROUNDS = 100;

const keys = Array.from({ length: KEYS }, (_, i) => Buffer.from(`user/key/${String(i * 7919).padStart(10, '0')}`));
const slots = Uint16Array.from(keys, slotOfKey);
const meter = new LoadMeter(systemClock, systemRandom);
meter.start();
let sum = 0;

function measure(title: string, one: (i: number) => void): void {
  for (let i = 0; i < KEYS; i++) one(i);
  const begun = process.cpuUsage();
  for (let round = 0; round < ROUNDS; round++) for (let i = 0; i < KEYS; i++) one(i);
  const { user, system } = process.cpuUsage(begun);
  const eachNs = ((user + system) * 1e3) / (ROUNDS * KEYS);
  console.log(`${title.padEnd(40)} ${eachNs.toFixed(1).padStart(8)} ns each`);
}

measure('nothing', (i) => {
  sum += slots[i]!;
});
measure('a read, without its key', (i) => {
  if (meter.countRead(slots[i]!)) sum++;
});
measure('a read, one key in sixteen', (i) => {
  if (meter.countRead(slots[i]!)) meter.sampleKey(keys[i]!);
});
measure('every key', (i) => meter.sampleKey(keys[i]!));
measure('slotOfKey', (i) => {
  sum += slotOfKey(keys[i]!);
});

const beginMs = performance.now();
const reported = meter.slots().length + meter.keys().keys.length;
console.log(`a report of ${reported} slots and keys: ${(performance.now() - beginMs).toFixed(2)} ms`);
meter.close();
if (sum === 0) throw new Error('nothing was counted');
