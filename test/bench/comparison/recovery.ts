/** Measures how long a cluster takes to replace its leader, and to rebuild a node that has lost its data. */
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../../../src/kv/chaos/support/until.ts';
import type { Store, StoreLauncher } from '../large/stores.ts';
import { print, seconds, stopwatch } from '../support/output.ts';
import { whenIdle } from '../support/process-usage.ts';
import { goGenerator } from './systems.ts';

const PROBE_EVERY_MS = 20;
const WAIT_MS = 60_000;
/** Lets the connections of a node that has returned become established. */
const SETTLE_MS = 3_000;

/**
 * Returns the time from a signal to the leader until another node acknowledges a write. Writes start at a fixed rate,
 * because one that was forwarded to the old leader may wait for its whole timeout.
 */
async function failoverMs(store: Store, signal: 'SIGKILL' | 'SIGSTOP'): Promise<number> {
  await sleep(SETTLE_MS);
  const leader = await until('a leader', WAIT_MS, async () => ({ index: await store.leader() }));
  const pids = store.pids();
  const done = new AbortController();
  const elapsedMs = stopwatch();
  let tookMs = Number.POSITIVE_INFINITY;
  process.kill(pids[leader.index]!, signal);
  try {
    while (tookMs === Number.POSITIVE_INFINITY) {
      if (elapsedMs() > WAIT_MS) throw new Error(`no write succeeded after ${signal}`);
      await sleep(PROBE_EVERY_MS);
      const record = ({ ok }: Response): void => {
        if (ok) tookMs = Math.min(tookMs, elapsedMs());
      };
      store.write((leader.index + 1) % pids.length, done.signal).then(record, () => undefined);
    }
  } finally {
    done.abort();
    await store.restart(leader.index);
  }
  print(`${store.protocol}, failover after ${signal}`, seconds(tookMs));
  return tookMs;
}

/** Returns one duration of each kind per round. The failovers run before the keys are loaded. */
export async function measureRecovery(launch: StoreLauncher, keys: number, rounds: number) {
  const result: Record<'crashMs' | 'freezeMs' | 'rebuildMs', number[]> = { crashMs: [], freezeMs: [], rebuildMs: [] };
  await launch(async (store) => {
    for (let round = 0; round < rounds; round++) {
      result.crashMs.push(await failoverMs(store, 'SIGKILL'));
      result.freezeMs.push(await failoverMs(store, 'SIGSTOP'));
    }
    await goGenerator(store.protocol, store.endpoints, keys);
    for (let round = 0; round < rounds; round++) {
      await whenIdle(store.pids(), WAIT_MS);
      await store.node.wipe();
      const elapsedMs = stopwatch();
      await store.node.start();
      result.rebuildMs.push(elapsedMs());
      print(`${store.protocol}, rebuild`, seconds(elapsedMs()));
    }
  });
  return result;
}
