/**
 * Corrupts or deletes the files of a stopped node, and repairs it as an operator would. The cluster rebuilds a corrupt replica by
 * itself, but a node that has lost its log must be replaced.
 */
import {
  closeSync,
  existsSync,
  fstatSync,
  openSync,
  readdirSync,
  readFileSync,
  readSync,
  rmSync,
  statSync,
  truncateSync,
  writeSync,
} from 'node:fs';
import { join, relative } from 'node:path';
import { workerIdOf, workerNameOf } from '../../../raft/transport/worker-id.ts';
import type { SeededRandom } from '../../../seeded-random.ts';
import type { ClusterView } from '../../client/index.ts';
import { bothWays } from '../network/links.ts';
import { callAdmin } from '../support/admin-call.ts';
import { sleep } from '../support/sleep.ts';
import { probe } from '../testbed/process-cluster.ts';
import { gatherLeaders, overwrite, readAll, sampleKeys, whenCanStop, within } from './aim.ts';
import type { FaultContext, Nemesis } from './nemesis.ts';

const FLIPS = 16;
const TRUNCATED_BYTES = 32 * 1024;
const POLL_MS = 500;
/** Enough for a node to start, and for an election. */
const ELECTION_LIMIT_MS = 4_000;
/** A corrupt node that is not back after this long is taken to have lost its log as a whole. */
const REPLACE_AFTER_MS = 15_000;
/** A node that exits this often is started on an empty directory instead. */
const MAX_STARTS = 3;
const REPAIR_LIMIT_MS = 120_000;

export function filesBelow(directory: string): string[] {
  if (!existsSync(directory)) return [];
  return readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name))
    .filter((path) => statSync(path).size > 0)
    .sort();
}

/** Flips bytes in the first three quarters only: corruption at the end of a log looks like a torn write. */
export function flipBytes(file: string, random: SeededRandom, flips = FLIPS): number {
  const handle = openSync(file, 'r+');
  try {
    const size = Math.floor(fstatSync(handle).size * 0.75);
    const byte = Buffer.alloc(1);
    const places = new Set(Array.from({ length: Math.min(flips, size) }, () => random.int(0, size - 1)));
    for (const at of places) {
      readSync(handle, byte, 0, 1, at);
      byte[0] = byte[0]! ^ 0xff;
      writeSync(handle, byte, 0, 1, at);
    }
    return places.size;
  } finally {
    closeSync(handle);
  }
}

/** Keeps the directory itself, which may be a mount point. */
function empty(directory: string): void {
  for (const name of readdirSync(directory)) rmSync(join(directory, name), { recursive: true });
}

/** True if the node is ready, and another node sees it as healthy with nothing left to rebuild. */
async function isRepaired({ testbed }: FaultContext, victim: string, other: string): Promise<boolean> {
  const ready = await probe(testbed.cluster.node(victim), '/readyz').catch(() => null);
  if (ready?.status !== 200) return false;
  const view = await callAdmin<ClusterView>(other, { method: 'GET', path: '/v1/cluster' });
  if (view.kind !== 'ok') return false;
  const { nodes, rebuilds } = view.value;
  return rebuilds.length === 0 && nodes.some(({ id, state }) => id === victim && state === 'healthy');
}

/** Starts the node, and follows docs/runbooks/lost-node.md until the node is a healthy member again. */
export async function repair(context: FaultContext, victim: string, replaceAfterMs = REPLACE_AFTER_MS): Promise<void> {
  const { testbed, journal, random } = context;
  const beganMs = journal.now();
  let [starts, isReplaced] = [0, false];
  for (; journal.now() < beganMs + REPAIR_LIMIT_MS; await sleep(POLL_MS)) {
    if (!testbed.running.includes(victim)) {
      if (++starts === MAX_STARTS) empty(testbed.dataDir(victim));
      testbed.start(victim);
    }
    const other = testbed.endpointOf(random.pick(testbed.ids.filter((id) => id !== victim)));
    if (await isRepaired(context, victim, other)) {
      // What the node has logged about its damage must be read while the node still counts as damaged.
      testbed.logs.poll();
      return void testbed.damaged.delete(victim);
    }
    // An interrupted run does not wait. The other replicas have all the data.
    if (journal.ended.aborted) return;
    if (isReplaced || journal.now() < beganMs + replaceAfterMs) continue;
    const call = { method: 'POST', path: `/v1/admin/nodes/${victim}/replace` } as const;
    isReplaced = (await callAdmin(other, call)).kind === 'ok';
    if (isReplaced) journal.noteSilently(`${victim} is being replaced`);
  }
  journal.stall(`${victim} was not repaired within ${REPAIR_LIMIT_MS / 1000} s`);
}

/**
 * Damages a stopped node whose last writes only the leader shares, and then cuts the leader off. If the node took part in
 * an election now, those writes would be lost.
 * @param damage changes the files in a data directory, and describes what it has done
 */
const nemesis = (
  name: string,
  description: string,
  replaceAfterMs: number,
  damage: (dataDir: string, random: SeededRandom) => string,
): Nemesis => ({
  name,
  description,
  needs: [],
  // A drain cannot finish while another node is being repaired, nor the repair while a drain is stuck.
  isAimed: true,
  async inject(context) {
    const { testbed, monitor, journal, random } = context;
    const hosts = testbed.ids.filter((id) =>
      monitor.view?.shards.some(({ members }) => members.some(({ node }) => node === id)),
    );
    if (hosts.length === 0 || testbed.damaged.size > 0) return null;
    const victim = random.pick(hosts);
    // Destroying the data of a majority would lose writes through no fault of the cluster.
    if (!(await whenCanStop(context, victim))) return null;
    const [leader, laggard] = random.shuffle(testbed.ids.filter((id) => id !== victim)) as [string, string];
    await gatherLeaders(context, leader);
    const [keys, beganMs] = [sampleKeys(context), journal.now()];
    await testbed.links.set(bothWays([laggard], testbed.ids), { cut: true });
    await Promise.all(keys.map((key) => overwrite(context, laggard, key)));
    testbed.damaged.add(victim);
    if (name === 'corrupt:state') testbed.damagedTables.add(victim);
    await testbed.kill(victim);
    // Only `wipe:all` hits all workers. The others hit one that has a replica.
    const workers = monitor.view!.shards.flatMap(({ members }) =>
      members.flatMap(({ node, worker }) => (node === victim && worker) || []),
    );
    const worker = name === 'wipe:all' || workers.length === 0 ? undefined : random.pick(workers);
    const owner = worker === undefined ? victim : workerNameOf(workerIdOf(victim, worker));
    const what = `${owner}: ${damage(testbed.dataDir(victim, worker), random)}; ${laggard} lags, and ${leader} is cut off`;
    await testbed.links.set(bothWays([leader], testbed.ids), { cut: true });
    const connected = testbed.ids.filter((id) => id !== leader);
    await testbed.links.set(bothWays([laggard], connected), { cut: false });
    testbed.start(victim);
    // The reads wait for a leader, which the two can elect only if the victim votes without knowing what it has lost.
    for (const signal = within(context, ELECTION_LIMIT_MS); !signal.aborted; await sleep(POLL_MS, signal))
      void readAll(context, laggard, keys.slice(0, 2));
    return {
      what,
      beganMs,
      holdMs: 0,
      heal: () => repair(context, victim, replaceAfterMs),
    };
  },
});

const corruption = (part: string, pattern: RegExp, description: string): Nemesis =>
  nemesis(`corrupt:${part}`, description, REPLACE_AFTER_MS, (dataDir, random) => {
    const files = filesBelow(join(dataDir, part)).filter((path) => pattern.test(path));
    if (files.length === 0) return 'killed, and no file to corrupt';
    const file = random.pick(files);
    return `${flipBytes(file, random)} bytes of ${relative(dataDir, file)} flipped`;
  });

/** Cuts off the last records. Unlike a torn write, they have been synced and acknowledged. */
const TRUNCATION = nemesis(
  'corrupt:log-end',
  'shorten the write-ahead log of a stopped node',
  REPLACE_AFTER_MS,
  (dataDir) => {
    const file = filesBelow(join(dataDir, 'log')).findLast((path) => path.endsWith('.wal'))!;
    // The unused end of the file is filled with zeros.
    const usedBytes = readFileSync(file).findLastIndex((byte) => byte !== 0) + 1;
    const lostBytes = Math.min(TRUNCATED_BYTES, usedBytes >> 1);
    truncateSync(file, usedBytes - lostBytes);
    return `the last ${lostBytes} bytes of ${relative(dataDir, file)} cut off`;
  },
);

const wipe = (variant: string, part: string, what: string): Nemesis =>
  nemesis(`wipe:${variant}`, `delete the ${what} of a stopped node, then replace the node`, 0, (dataDir) => {
    empty(join(dataDir, part));
    return `${what} deleted`;
  });

export const DAMAGES: readonly Nemesis[] = [
  corruption('log', /\.wal$/, 'flip bytes in the write-ahead log of a stopped node'),
  corruption('state', /\.ldb$|MANIFEST|\.log$/, 'flip bytes in a LevelDB file of a stopped node'),
  TRUNCATION,
  wipe('all', '', 'data directory'),
  wipe('log', 'log', 'write-ahead log'),
];
