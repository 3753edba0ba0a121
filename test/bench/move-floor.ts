/**
 * `npm run bench:move-floor`: measures LevelDB's CPU time per migrated key, without Raft or the network. This bounds
 * the rate of `npm run bench:reshard -- --share 0`.
 *
 * As in a migration, the source leader reads each record, every destination replica writes it, and every source replica
 * deletes and compacts it.
 */
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { join } from 'node:path';
import { openLevelEngines } from '../../src/kv/store/engine/index.js';
import { keyAfter, keyOfSlotIndex, recordKey, slotIndexKey } from '../../src/kv/store/format/key-layout.js';
import type { EngineOp, StateEngine } from '../../src/raft/index.js';
import { SLOT_COUNT, slotOfKey } from '../../src/shardctrl/index.js';
import { readFlags, whole } from '../command-line.js';

const flags = readFlags(
  { script: 'bench:move-floor', about: 'Measure the LevelDB CPU time per migrated key.' },
  { keys: { ...whole('number of keys with 100-byte values; half of them migrate', 1_000), default: '500000' } },
);
const REPLICAS = 3;
const PAGE_ROWS = 256;
const NOTHING = Buffer.alloc(0);
/** The `bench:reshard` value, after an incompressible prefix that stands for the record header. */
const record = (): Buffer => Buffer.concat([randomBytes(16), Buffer.alloc(114, 'v')]);

/** Deletes the keys if `row` is null. */
const rowsOf = (key: Buffer, row: Buffer | null): EngineOp[] => [
  { key: slotIndexKey(slotOfKey(key), key), value: row === null ? null : NOTHING },
  { key: recordKey(key), value: row },
];

async function fill(source: StateEngine): Promise<void> {
  for (let from = 0; from < flags.keys; from += PAGE_ROWS) {
    const count = Math.min(PAGE_ROWS, flags.keys - from);
    const keys = Array.from({ length: count }, (_, i) => Buffer.from(`bench/${(from + i).toString(36)}`));
    await source.write(keys.flatMap((key) => rowsOf(key, record())));
  }
  // Keep pending compaction out of the measurement.
  await reclaim(source);
}

/** The keys of the lower half of the slots, page by page. */
async function* pagesOf(source: StateEngine): AsyncGenerator<Buffer[]> {
  for (let gte = slotIndexKey(0); ; ) {
    const index = await source.range({ gte, lt: slotIndexKey(SLOT_COUNT / 2), limit: PAGE_ROWS });
    if (index.length === 0) return;
    yield index.map(({ key }) => keyOfSlotIndex(key));
    gte = keyAfter(index.at(-1)!.key);
  }
}

async function read(source: StateEngine): Promise<void> {
  for await (const keys of pagesOf(source)) await source.getMany(keys.map(recordKey));
}

async function write(engine: StateEngine, batches: readonly EngineOp[][]): Promise<void> {
  for (const batch of batches) await engine.write(batch);
  await engine.flush();
}

const reclaim = async (engine: StateEngine): Promise<void> => void (await engine.reclaim(0));

/** Measures user and system CPU time of all threads, in microseconds. */
async function cpuOf(work: () => Promise<void>): Promise<number> {
  const before = process.cpuUsage();
  await work();
  const { user, system } = process.cpuUsage(before);
  return user + system;
}

async function measure(source: StateEngine, destination: StateEngine): Promise<void> {
  await fill(source);
  const pages: Buffer[][] = [];
  for await (const keys of pagesOf(source)) pages.push(keys);
  const moved = pages.reduce((sum, keys) => sum + keys.length, 0);
  const puts = pages.map((keys) => keys.flatMap((key) => rowsOf(key, record())));
  const deletes = pages.map((keys) => keys.flatMap((key) => rowsOf(key, null)));
  const steps = [
    { name: 'read', times: 1, work: () => read(source) },
    { name: 'write', times: REPLICAS, work: () => write(destination, puts) },
    { name: 'delete', times: REPLICAS, work: () => write(source, deletes) },
    { name: 'reclaim', times: REPLICAS, work: () => reclaim(source) },
  ];
  let allUs = 0;
  for (const { name, times, work } of steps) {
    const eachUs = (await cpuOf(work)) / moved;
    console.log(`${name.padEnd(8)}${eachUs.toFixed(1).padStart(6)} µs per key, ${times} times`);
    allUs += times * eachUs;
  }
  const cores = availableParallelism();
  console.log(`${allUs.toFixed(0)} µs total: ${Math.round((cores * 1e6) / allUs)} keys/s at most (cores: ${cores})`);
}

const directory = mkdtempSync(join(tmpdir(), 'quorate-bench-'));
try {
  const engines = await openLevelEngines({ directory });
  const [source, destination] = [await engines.open('source'), await engines.open('destination')];
  await measure(source, destination);
  await Promise.all([source.close(), destination.close()]);
} finally {
  rmSync(directory, { recursive: true, force: true });
}
