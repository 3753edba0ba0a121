/** Runs a workload without pauses on a simulated cluster, which yields many more races than a simulator seed does. */
import { expect, onTestFinished, vi } from 'vitest';
import type { Call, CheckEnvironment, Checker, Environment } from '../../src/kv/chaos/workloads/calls.ts';
import type { WorkloadRun } from '../../src/kv/chaos/workloads/workload.ts';
import { TAG_AT } from '../../src/kv/storage/store/format/command-fields.ts';
import { txnFinish } from '../../src/kv/storage/store/txn/participant-commands.ts';
import { Replica } from '../../src/raft/runtime/replica.ts';
import { SimCluster, unwrap } from '../support/sim-cluster.ts';

interface Run {
  /** From 1 to 3. */
  readonly seed: number;
  /** Labels the workload's random stream. */
  readonly name: string;
  readonly prefix: string;
  create(env: Environment, cluster: SimCluster): WorkloadRun;
  createChecker(env: CheckEnvironment): Checker;
}

/** Expects no violation through a split, a power cut and a merge. Resolves to the history. */
export async function runContinuously({ seed, name, prefix, create, createChecker }: Run): Promise<Call[]> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 3, seed });
  const { scheduler } = cluster;
  const random = cluster.random.fork(name);
  // A participant normally writes before the client's next request arrives. With a delay, that request finds a locked
  // key whose stored value is older than an acknowledged write.
  let delaysFinish = true;
  const { propose } = Replica.prototype;
  const spy = vi.spyOn(Replica.prototype, 'propose').mockImplementation(function (this: Replica, data, waiter) {
    if (data[TAG_AT] !== txnFinish.tag || !delaysFinish) propose.call(this, data, waiter);
    else scheduler.after(random.between(0, 40), () => propose.call(this, data, waiter));
  });
  onTestFinished(() => spy.mockRestore());
  const violations: string[] = [];
  const calls: Call[] = [];
  let [results, lastMs, isRunning] = [0, 0, true];
  const checker = createChecker({ prefix, earlyMs: () => 0, fail: (violation) => violations.push(violation) });
  const workload = create(
    {
      prefix,
      now() {
        // A call made at the instant of a response must count as later.
        lastMs = Math.max(scheduler.nowMs, lastMs + 1e-6);
        return lastMs;
      },
      earlyMs: () => 0,
      sleep: (ms) => new Promise((resolve) => scheduler.after(ms, resolve)),
      log(call) {
        calls.push(call);
        checker.observe(call);
        if (call.outcome === 'committed') results++;
      },
    },
    cluster,
  );
  const clients = [...cluster.machines.keys()].map((id) =>
    cluster.http.client({ endpoints: [`http://${id}:80`], timeoutMs: 5_000, direct: false, random: random.fork(id) }),
  );
  const loops = clients.map(async (client) => {
    while (isRunning) await workload.step(client, random);
  });
  const progress = (wanted = results + 150) => cluster.until(() => results >= wanted, 'more results');
  async function reshard(shards: number): Promise<void> {
    unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ shards, dry_run: false }, 20_000)));
    await cluster.untilPlanEnds();
    expect(cluster.controller().latestPlan()!.status).toBe('done');
  }

  await progress(300);
  delaysFinish = false;
  await reshard(6);
  await progress();
  cluster.kill(`n${seed}`, 'power-cut');
  await progress();
  await cluster.start(`n${seed}`);
  await cluster.untilHealthy();
  await reshard(2);
  isRunning = false;
  await cluster.settle(Promise.all(loops));
  await cluster.settle(workload.finish(clients[0]!));
  for (const client of clients) client.close();
  checker.finish();
  expect(violations).toEqual([]);
  return calls;
}
