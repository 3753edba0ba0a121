/** Corrupts the tables of a running node, which must stop the replica instead of returning what it reads there. */
import { statSync } from 'node:fs';
import { join, relative } from 'node:path';
import type { CompactionView } from '../../client/index.ts';
import { toward } from '../network/links.ts';
import { callAdmin } from '../support/admin-call.ts';
import { sleep } from '../support/sleep.ts';
import { metricOf, within, workerWith } from './aim.ts';
import { DECIDING_MS, duringCommits, findCoordinator } from './coordinator.ts';
import { filesBelow, flipBytes, repair } from './damage.ts';
import type { FaultContext, Nemesis } from './nemesis.ts';

const POLL_MS = 50;
/** A block of a table has 4 KiB before its compression. */
const BYTES_PER_LIVE_FLIP = 1_024;
const COMPACTION_LIMIT_MS = 10_000;
/** The clients read a damaged block within this time, unless all that they read is cached. */
const NOTICE_LIMIT_MS = 4_000;

/** Moves a replica's rows into new tables, of which no block is cached yet. Returns false if that has failed. */
async function compact(context: FaultContext, node: string, shard: string): Promise<boolean> {
  const [endpoint, path] = [context.testbed.endpointOf(node), '/v1/admin/compact'];
  let outcome = await callAdmin<CompactionView>(endpoint, { method: 'POST', path, body: { node, shard } });
  for (const signal = within(context, COMPACTION_LIMIT_MS); outcome.kind === 'ok' && !signal.aborted;) {
    if (!outcome.value.nodes.some(({ running }) => running)) return true;
    await sleep(POLL_MS);
    outcome = await callAdmin<CompactionView>(endpoint, { method: 'GET', path });
  }
  return false;
}

/**
 * The victim leads the damaged shard, and coordinates commits across shards. When it reads a damaged block, that replica
 * alone stops, so the node lives on with decisions whose outcome it cannot know. After a cut link, it would learn them.
 */
export const LIVE_CORRUPTION: Nemesis = {
  name: 'corrupt:running',
  description: 'flip bytes in the tables of a running leader, while it coordinates commits across shards',
  needs: [],
  isAimed: true,
  workload: 'retries',
  async inject(context) {
    const { testbed, journal, random, requests } = context;
    const coordinator = await findCoordinator(context);
    if (coordinator === null || testbed.damaged.size > 0) return null;
    const { node, home } = coordinator;
    // The published build of LevelDB verifies no checksums, and the guarantee does not apply to it.
    if ((await metricOf(context, node, 'quorate_leveldb_patched')) !== 1 || !(await compact(context, node, home)))
      return null;
    return duringCommits(context, coordinator, async () => {
      await sleep(DECIDING_MS);
      // Without replies, the decision stays open until the node has read a damaged block.
      await testbed.links.set(toward(node, testbed.ids), { cut: true });
      const [state, beganMs] = [join(testbed.dataDir(node, workerWith(context, node, home)), 'state'), journal.now()];
      const isOfHome = (path: string): boolean => relative(state, path).startsWith(`g${home.slice(1)}-`);
      testbed.damaged.add(node);
      testbed.damagedTables.add(node);
      const stopped = testbed.logs.next(
        (line) => line.node === node && line.msg.includes('has stopped'),
        within(context, NOTICE_LIMIT_MS),
      );
      // While the node is paused, it cannot delete a table.
      testbed.pause(node);
      const tables = filesBelow(state).filter((path) => isOfHome(path) && path.endsWith('.ldb'));
      for (const path of tables) flipBytes(path, random, Math.ceil(statSync(path).size / BYTES_PER_LIVE_FLIP));
      testbed.resume(node);
      await requests.scanReplicas(testbed.endpointOf(node));
      await stopped;
      const what = `${node}: bytes flipped in the tables of ${home}, which it leads`;
      return { what, beganMs, holdMs: 0, heal: () => repair(context, node) };
    });
  },
};
