/** Interrupts, aborts and repeats restores under crashes, partitions and late requests. */
import assert from 'node:assert/strict';
import { QuorateError } from '../../../src/kv/client/index.ts';
import type { KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import type { BackupReader } from '../../../src/kv/tools/backup/archive/backup-reader.ts';
import { BackupError } from '../../../src/kv/tools/backup/archive/target.ts';
import { abortRestore, restoreCluster } from '../../../src/kv/tools/backup/restore-cluster.ts';
import { containsSlot, slotOfKey } from '../../../src/shardctrl/index.ts';
import { keyRecord, keyRecords } from '../../kv/tools/backup/sample-backup.ts';
import { handleApi } from '../../support/http-exchange.ts';
import type { SimCluster } from '../../support/sim-cluster.ts';
import { backupOf, Destination, INTERRUPTED } from './destination.ts';

const KEYS = 200;
const SLOTS = Array.from({ length: KEYS }, (_, i) => slotOfKey(Buffer.from(`k${i}`)));

/** Every 20 ms, checks what each replica serves, and sends a list with a random consistency to a random node. */
function observe(cluster: SimCluster) {
  const random = cluster.random.fork('observer');
  const { shards } = cluster.controller().map()!;
  const shares = shards.map(({ id, slots }) => [id, SLOTS.filter((slot) => containsSlot(slots, slot)).length] as const);
  const seen = { violations: new Set<string>(), lists: new Set<number | 'error'>() };
  const checkedIndexes = new WeakMap<object, number>();
  const tick = (): void => {
    for (const [shard, share] of shares) {
      for (const node of cluster.nodes) {
        const replica = node.host.get(shard);
        if (replica === undefined || checkedIndexes.get(replica) === replica.applied) continue;
        checkedIndexes.set(replica, replica.applied);
        const { keys } = (replica.machine as KvStateMachine).servedTotals();
        if (keys !== 0 && keys !== share) seen.violations.add(`s${shard} serves ${keys} of ${share} keys`);
      }
    }
    if (random.chance(0.2) && cluster.nodes.length > 0) void list();
    cluster.scheduler.after(20, tick);
  };
  const list = async (): Promise<void> => {
    const consistency = random.pick(['linearizable', 'session', 'stale&max_staleness=10s']);
    const url = `/v1/kv?limit=1000&timeout=300ms&consistency=${consistency}`;
    const wasRestored = seen.lists.has(KEYS);
    const { body } = await handleApi(random.pick(cluster.nodes).kv, {
      method: 'GET',
      url,
      headers: {},
      body: Buffer.of(),
    });
    const count = JSON.parse(String(body)).items?.length ?? 'error';
    if (wasRestored && count === 0) seen.violations.add(`a ${consistency} list was empty after the restore`);
    seen.lists.add(count);
  };
  tick();
  return seen;
}

/** Runs a command again, as an operator would, until the controller is in the phase. */
async function rerunUntil(destination: Destination, phase: string, command: () => Promise<unknown>): Promise<void> {
  const tolerate = (error: unknown): void => {
    if (!(error === INTERRUPTED || error instanceof QuorateError || error instanceof BackupError)) throw error;
  };
  for (;;) {
    await command().catch(tolerate);
    const latest = await destination.client.admin.request('GET /v1/admin/restore', {}).catch(tolerate);
    if (latest?.restore?.phase === phase) return;
  }
}

async function operate(destination: Destination, wanted: BackupReader, abandoned: BackupReader): Promise<void> {
  await rerunUntil(destination, 'loading', () => restoreCluster(abandoned, destination.options(0.6)));
  await rerunUntil(destination, 'aborted', () => abortRestore(destination.options()));
  await rerunUntil(destination, 'loading', () => restoreCluster(wanted, destination.options(0.4)));
  await rerunUntil(destination, 'done', () => restoreCluster(wanted, destination.options()));
}

/** Strikes at a random time or, since most phases last only milliseconds, right after a change of phase. */
async function injectFault(cluster: SimCluster): Promise<void> {
  const { random, scheduler } = cluster;
  const epoch = () => Math.max(...cluster.nodes.map(({ maps }) => maps.epoch));
  const [before, untilMs] = [epoch(), scheduler.nowMs + random.between(500, 6_000)];
  await cluster.until(() => epoch() > before || scheduler.nowMs > untilMs, 'the next fault');
  await scheduler.runFor(random.between(0, 5));
  const victim = cluster.leaderOf(random.pick([0, 0, 1, 2])) ?? 'n1';
  const crashed = random.pick([[], [victim], [victim], [...cluster.machines.keys()]]);
  if (crashed.length === 0) cluster.isolate(victim);
  for (const id of crashed) cluster.kill(id, random.pick(['kill', 'power-cut'] as const));
  await scheduler.runFor(random.between(100, 4_000));
  cluster.heal();
  for (const id of crashed) await cluster.start(id);
}

/** Throws unless the cluster serves all of the backup or none of it throughout, and all of it in the end. */
export async function runFaultyRestore(seed: number): Promise<void> {
  const wanted = await backupOf(keyRecords(KEYS));
  const abandoned = await backupOf(SLOTS.map((_, i) => keyRecord(`abandoned${i}`)));
  const destination = await Destination.start({ exactSeed: seed, nodes: 3 + (seed % 2), shards: 3 });
  const { cluster } = destination;
  const seen = observe(cluster);
  await cluster.until(() => seen.lists.has(0), 'an empty list');
  Object.assign(cluster.http.faults, { loss: 0.01, delayMaxMs: 20, late: 0.03 });
  let finished = false;
  const operator = operate(destination, wanted, abandoned).finally(() => {
    finished = true;
  });
  while (!finished && cluster.scheduler.nowMs < 120_000) await injectFault(cluster);
  assert.deepEqual([...seen.violations], []);
  await cluster.settle(operator, 120_000);
  await cluster.untilHealthy();
  // Late duplicates of requests arrive within this time.
  await cluster.scheduler.runFor(10_000);

  assert.deepEqual(seen, { violations: new Set(), lists: new Set([0, 'error', KEYS]) });
  assert.deepEqual(destination.storedKeys(), KEYS);
  for (const { id, members } of cluster.controller().map()!.shards) {
    const hashes = members.map(({ node }) => (cluster.replica(node, id).machine as KvStateMachine).stateHash());
    assert.deepEqual(new Set(hashes).size, 1);
  }
  assert.deepEqual(cluster.errors, []);
}
