/** Takes backups of a simulated cluster while messages are delayed, leaders change and slots move. */
import { describe, expect, it, onTestFinished } from 'vitest';
import { shardMethods } from '../../../src/kv/cluster/replica/shard-methods.ts';
import { Rpc } from '../../../src/kv/cluster/rpc/rpc.ts';
import { backupMethods } from '../../../src/kv/maintenance/backup/backup-methods.ts';
import { recordKey } from '../../../src/kv/storage/store/format/key-layout.ts';
import { SlotState } from '../../../src/shardctrl/index.ts';
import { spyOn } from '../../sim/common/spy.ts';
import { type CollectedBackup, type CollectOptions, collectBackup } from '../../support/collect-backup.ts';
import { SimEngine } from '../../support/engine/sim-engine-handle.ts';
import { errorOf, put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { expectNoLeftovers, keyOn, run, send, startMove, together, transfer, useSoloCommits } from '../txn/helpers.ts';
import { Gate, gateCommand, gatePause, gateRequests } from './gates.ts';

const TIMEOUT_MS = 8_000;

async function setUp(shards = 2) {
  const cluster = await SimCluster.healthy({ nodes: 3, shards });
  const [x, y] = [keyOn(cluster, 1, 'a'), keyOn(cluster, 2, 'b')];
  for (const key of [x, y]) await cluster.put('n1', key, '0', { idempotencyKey: key });
  const restarts: string[] = [];
  const start = (options: Partial<CollectOptions> = {}, node = 'n3'): Promise<CollectedBackup> => {
    const { http, random, scheduler } = cluster;
    const client = http.client({ endpoints: [`http://${node}:80`], timeoutMs: TIMEOUT_MS, direct: false, random });
    return collectBackup(scheduler, { client, onRestart: (reason) => restarts.push(reason), ...options });
  };
  const values = async (backup: Promise<CollectedBackup>): Promise<string[]> => {
    const { records } = await cluster.settle(backup);
    return [x, y].map((key) => String(records.get(key)?.value));
  };
  const reach = async (gate: Gate): Promise<void> => {
    await cluster.until(() => gate.arrivals > 0, 'the gate');
    // Lets the requests that were sent along with the delayed one complete.
    await cluster.scheduler.runFor(20);
  };
  const putMs = async (key: string, value: string): Promise<number> => {
    const startMs = cluster.scheduler.nowMs;
    expect(await cluster.put('n3', key, value)).toMatchObject({ kind: 'stored' });
    return cluster.scheduler.nowMs - startMs;
  };
  expect([cluster.leaderOf(1), cluster.leaderOf(2)]).toEqual(['n1', 'n2']);
  return { cluster, x, y, restarts, start, values, reach, putMs };
}

describe('the cut', () => {
  it('pauses writes, but not reads, until every shard is paused', async () => {
    const { cluster, x, y, start, values, reach } = await setUp();
    const gate = gatePause(2);
    const backup = start();
    await reach(gate);
    const writes = cluster.send('n3', put(x, '1')).then(() => cluster.send('n3', put(y, '1')));
    await cluster.scheduler.runFor(200);
    expect(await cluster.value('n3', x)).toBe('0');
    gate.open();
    expect(await cluster.settle(writes, 100)).toMatchObject({ kind: 'stored' });
    expect(await values(backup)).toEqual(['0', '0']);
  });

  it('does not wait for a stalled engine, and includes the buffered rows', { tags: 'slow' }, async () => {
    const { x, start, values, putMs } = await setUp();
    const gate = new Gate();
    const stall = (write: SimEngine['write']): SimEngine['write'] =>
      function (this: SimEngine, ...args) {
        return gate.pass().then(() => write.apply(this, args));
      };
    onTestFinished(spyOn(SimEngine.prototype, 'write', stall));
    await putMs(x, '1');
    expect(await values(start())).toEqual(['1', '0']);
    gate.open();
  });

  it('is taken again if one pause ends before another begins', { tags: 'slow' }, async () => {
    const { x, y, start, values, reach, putMs } = await setUp();
    const gate = gatePause(2);
    const backup = start({ maxPauseMs: 200 });
    await reach(gate);
    expect(await putMs(x, '1')).toBeLessThan(250);
    await putMs(y, '1');
    gate.open();
    expect(await values(backup)).toEqual(['1', '1']);
  });

  it('is not confirmed by a deposed leader that has not noticed', { tags: 'slow' }, async () => {
    const { cluster, x, y, start, values, reach, putMs } = await setUp();
    const gate = gatePause(2);
    const backup = start({ maxPauseMs: 2_000 });
    await reach(gate);
    const deposed = cluster.replica('n1', 1);
    const reconnect = spyOn(deposed, 'step', () => () => {});
    deposed.transferLeader('n2');
    await cluster.until(() => cluster.leaderOf(1) === 'n2', 'a new leader');
    for (const key of [x, y]) await putMs(key, '1');
    gate.open();
    await cluster.scheduler.runFor(100);
    expect(deposed.isLeader).toBe(true);
    reconnect();
    expect(await values(backup)).toEqual(['1', '1']);
  });

  it('ignores a pause request that is repeated later, whose pause ends by itself', { tags: 'slow' }, async () => {
    const { cluster, x, start, values, reach, putMs } = await setUp();
    let repeat = async (): Promise<unknown> => null;
    onTestFinished(
      spyOn(
        Rpc.prototype,
        'request',
        (request) =>
          function (this: Rpc, ...args) {
            const call = () => request.apply(this, args) as never;
            if (args[1] === (backupMethods.pause as object) && args[0] === 'n1') repeat = call;
            return call();
          },
      ),
    );
    const gate = new Gate();
    const backup = start({ beforePart: gate.pass });
    await reach(gate);
    await putMs(x, '1');
    expect(await cluster.settle(repeat())).toMatchObject({ value: { ok: false } });
    gate.open();
    expect(await values(backup)).toEqual(['0', '0']);
    await cluster.scheduler.runFor(20);
    expect(await cluster.settle(repeat())).toMatchObject({ value: { ok: true } });
    expect(await putMs(x, '2')).toBeLessThan(550);
  });

  it('does not let a second pause extend or cut short the first', { tags: 'slow' }, async () => {
    const { cluster, x, putMs } = await setUp();
    const leader = cluster.replica('n1', 1);
    leader.pauseProposals('first', 200);
    for (const owner of ['second', 'third']) leader.pauseProposals(owner, 5_000);
    leader.resumeProposals('third');
    expect(await putMs(x, '1')).toBeCloseTo(200, -2);
  });

  it('names an unavailable shard, and does not pause the others', { tags: 'slow' }, async () => {
    const { cluster, start } = await setUp();
    const pauses = gatePause(1);
    for (const id of ['n1', 'n2', 'n3']) void cluster.replica(id, 2).stop();
    await expect(cluster.settle(start())).rejects.toThrow(/cannot start the backup: shard s2 did not respond/);
    expect(pauses.arrivals).toBe(0);
  });

  it('needs neither the controller nor a log entry', { tags: 'slow' }, async () => {
    const { cluster, start, values } = await setUp();
    for (const id of ['n1', 'n2', 'n3']) void cluster.replica(id, 0).stop();
    const { lastIndex } = cluster.replica('n1', 1);
    expect(await values(start())).toEqual(['0', '0']);
    expect(cluster.replica('n1', 1).lastIndex).toBe(lastIndex);
  });
});

describe('transactions', () => {
  it('stores exactly what a participant has yet to write', { tags: 'slow' }, async () => {
    const { cluster, x, y, start } = await setUp();
    const [created, touched, deleted] = ['c', 'd', 'e'].map((prefix) => keyOn(cluster, 2, prefix));
    for (const key of [touched!, deleted!]) await cluster.put('n1', key, 'v'.repeat(1024 * 1024));
    const gate = gateCommand('txn_finish');
    const failure = [
      { op: 'touch', key: touched, ttl: '1h' },
      { op: 'put', key: created, value: 'new', content_type: 'a/b', ttl: '2h' },
      { op: 'delete', key: deleted },
      ...transfer(x, y).success,
    ];
    expect(await run(cluster, { compare: [{ key: x, exists: false }], failure })).toMatchObject({ status: 200 });
    const early = await cluster.settle(start());
    expect(cluster.shard(2).txns.locks.size).toBe(4);
    gate.open();
    await expectNoLeftovers(cluster);
    const late = await cluster.settle(start());
    const totals = ({ manifest }: CollectedBackup) => manifest.shards.map(({ digest, revision }) => [digest, revision]);
    expect(totals(early)).toEqual(totals(late));
    expect([...early.records.keys()].sort()).toEqual([x, y, created, touched]);
  });

  it('computes the writes of a shared commit in order', { tags: 'slow' }, async () => {
    const { cluster, x, y, start } = await setUp();
    const gate = gateCommand('txn_finish');
    const writes = [
      { op: 'incr' },
      { op: 'delete' },
      { op: 'put', value: 'text' },
      { op: 'incr' },
      { op: 'put', value: '7', ttl: '1h' },
      { op: 'incr' },
    ];
    const replies = await together(
      cluster,
      writes.map((write) => [
        {
          success: [
            { op: 'incr', key: x },
            { ...write, key: y },
          ],
        },
      ]),
    );
    expect(replies.map(({ status }) => status)).toEqual([200, 200, 200, 409, 200, 200]);
    const early = await cluster.settle(start());
    expect(cluster.shard(2).txns.locks.size).toBe(1);
    gate.open();
    await expectNoLeftovers(cluster);
    expect([x, y].map((key) => String(early.records.get(key)?.value))).toEqual(['5', '8']);
    expect(early.records).toEqual((await cluster.settle(start())).records);
  });

  it('leaves out an undecided transaction', { tags: 'slow' }, async () => {
    const { cluster, x, y, start, values, reach } = await setUp();
    useSoloCommits();
    const gate = gateCommand('txn_prepare');
    void send(cluster, transfer(x, y));
    await reach(gate);
    expect(await values(start())).toEqual(['0', '0']);
    expect(cluster.shard(1).txns.locks.size).toBe(1);
  });

  it.each([100, 2_000])(
    'keeps a transaction whole if its home is paused %i ms after its participant',
    { tags: 'slow' },
    async (lateMs) => {
      const { cluster, x, y, start, values, reach } = await setUp();
      const finish = gateCommand('txn_finish');
      await run(cluster, transfer(x, y));
      const pause = gatePause(1);
      const backup = start();
      await reach(pause);
      finish.open();
      await cluster.scheduler.runFor(lateMs);
      pause.open();
      expect(await values(backup)).toEqual(['-1', '1']);
    },
  );
});

describe('resharding', () => {
  it('takes a slot in its cutover from the source', { tags: 'slow' }, async () => {
    const { cluster, x, start, values, reach } = await setUp();
    const isFrozen = () => cluster.shard(1).countIn(SlotState.Frozen) > 0;
    const gate = gateRequests((method) => method === shardMethods.page && isFrozen());
    await startMove(cluster, x, 2);
    await reach(gate);
    expect(await values(start())).toEqual(['0', '0']);
    expect(isFrozen()).toBe(true);
  });

  it('does not take a frozen slot that a shard missing from its map serves', { tags: 'slow' }, async () => {
    const { cluster, start, reach, putMs } = await setUp();
    const pauses = gateRequests((method) => method === backupMethods.pause);
    const backup = start();
    await reach(pauses);
    const release = gateCommand('release');
    unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ shards: 3, dry_run: false }, TIMEOUT_MS)));
    await reach(release);
    const moved = keyOn(cluster, 3, 'c');
    await putMs(moved, '1');
    pauses.open();
    expect((await cluster.settle(backup)).records.has(moved)).toBe(true);
  });

  it('keeps its views while a plan reclaims space and retires a shard', { tags: 'slow' }, async () => {
    const { cluster, x, restarts, start, values, reach, putMs } = await setUp();
    cluster.watch.retentionMs = 1_000;
    const gate = new Gate();
    const backup = start({ beforePart: gate.pass });
    await reach(gate);
    await putMs(x, '1');
    unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ shards: 1, dry_run: false }, TIMEOUT_MS)));
    await cluster.untilPlanEnds();
    await cluster.scheduler.runFor(40_000);
    gate.open();
    expect(await values(backup)).toEqual(['0', '0']);
    expect(restarts).toEqual([]);
    await cluster.until(() => cluster.nodes.every(({ host }) => host.size === 2), 'the retired shard to go', 2_000);
  });
});

describe('failures', () => {
  it('starts over when a node with a view dies', { tags: 'slow' }, async () => {
    const { cluster, restarts, start, values, reach } = await setUp();
    const gate = new Gate();
    const backup = start({ beforePart: gate.pass });
    await reach(gate);
    cluster.kill('n1');
    gate.open();
    expect(await values(backup)).toEqual(['0', '0']);
    expect(restarts).toEqual([
      expect.stringMatching(
        /^n1, which holds the backup's view of s1, did not respond \(reported by http:\/\/n[23]:80\)$/,
      ),
    ]);
  });

  it('fails if the engine has lost a row', { tags: 'slow' }, async () => {
    const { cluster, x, start } = await setUp();
    const leader = cluster.replica('n1', 1);
    await cluster.settle(leader.settled());
    await cluster.settle(leader.engine.write([{ key: recordKey(Buffer.from(x)), value: null }]));
    await expect(cluster.settle(start())).rejects.toThrow('s1 on n1 returned 0 keys instead of 1');
  });

  it('serves an abandoned backup through any node until its lease expires, and allows another', {
    tags: 'slow',
  }, async () => {
    const { cluster, start, values } = await setUp();
    const { id } = unwrap(
      await cluster.settle(cluster.node('n1').admin.startBackup({ max_pause_ms: 500 }, TIMEOUT_MS)),
    );
    const at = { id, shard: 's1', node: 'n1', cursor: '' };
    const page = (node: string) => cluster.settle(cluster.node(node).admin.backupPage(at, TIMEOUT_MS));
    expect(await values(start())).toEqual(['0', '0']);
    expect(unwrap(await page('n2'))).toEqual(unwrap(await page('n1')));
    await cluster.scheduler.runFor(30_000);
    expect(errorOf(await page('n3')).code).toBe('not_found');
  });

  it('remembers the newest backup across a restart of all nodes', { tags: 'slow' }, async () => {
    const { cluster } = await setUp();
    const admin = () => cluster.node('n3').admin;
    const last = async () => unwrap(await cluster.settle(admin().cluster({}, TIMEOUT_MS))).last_backup;
    const record = (ms: number) => ({ created: new Date(ms).toISOString(), keys: 1, bytes: 2 });
    const report = async (ms: number) => unwrap(await cluster.settle(admin().recordBackup(record(ms), TIMEOUT_MS)));
    expect(await last()).toBeNull();
    await report(2);
    await report(1);
    for (const id of cluster.machines.keys()) cluster.kill(id);
    for (const id of cluster.machines.keys()) await cluster.start(id);
    await cluster.untilHealthy();
    expect(await last()).toEqual(record(2));
    await report(1e14);
    expect(Date.parse((await last())!.created)).toBeLessThanOrEqual(cluster.machine('n1').clock!.wallMs());
  });
});
