/** Adds a member to a shard with data and reads the snapshot transfer timings from the node logs. */
import { QuorateClient } from '../../../src/kv/client/index.ts';
import { type LocalCluster, type LocalNode, until } from '../../e2e/support/local-cluster.ts';
import { noise } from '../../e2e/support/noise.ts';

/** The cluster's only shard. */
const SHARD = 's1';
const MIB = 1024 * 1024;
const WRITERS = 8;
const WRITE_MS = 60_000;
const PATIENCE_MS = 60_000;

export interface Data {
  readonly mib: number;
  readonly valueBytes: number;
}

/** Writes incompressible values and waits until every member has them. */
export async function fillWithData(cluster: LocalCluster, { mib, valueBytes }: Data): Promise<void> {
  const client = new QuorateClient({ endpoints: cluster.endpoints, timeoutMs: WRITE_MS });
  const count = Math.ceil((mib * MIB) / valueBytes);
  let next = 0;
  const writer = async (): Promise<void> => {
    for (let i = next++; i < count; i = next++) await client.put(`data/${i}`, noise(i, valueBytes));
  };
  try {
    await Promise.all(Array.from({ length: WRITERS }, writer));
  } finally {
    client.close();
  }
  await until('all members to store the data', PATIENCE_MS, async () => {
    const { shards } = await cluster.clusterView();
    return shards.every(({ members }) => members.every(({ lag }) => lag === 0));
  });
}

/** Starts a node with no replicas and waits until it has joined. */
export async function joinNode(cluster: LocalCluster, id: string): Promise<LocalNode> {
  const node = await cluster.join(id);
  await until(`${id} to join`, PATIENCE_MS, async () => {
    const { nodes } = await cluster.clusterView();
    return nodes.some((each) => each.id === id && each.state === 'healthy');
  });
  return node;
}

export interface AddMemberResult extends Stream {
  /** Time from the request until the node is a voter. */
  readonly memberMs: number;
}

interface Stream {
  readonly sender: string;
  /** From the first frame to the last acknowledgement. */
  readonly streamMs: number;
  /** Number of transfers started, including aborted ones. */
  readonly streams: number;
}

/** Adds the node to the shard and waits until it is a member. */
export async function addMember(cluster: LocalCluster, id: string, limitMs: number): Promise<AddMemberResult> {
  const client = new QuorateClient({ endpoints: cluster.endpoints });
  const orderedMs = Date.now();
  try {
    await client.admin.changeMembers(SHARD, { add: [id] });
    await until(`${id} to be a member of ${SHARD}`, limitMs, async () => {
      const { members, joining, waits_for } = await client.admin.members(SHARD);
      return members.includes(id) && joining.length === 0 && waits_for === null;
    });
  } finally {
    client.close();
  }
  return { ...streamTo(cluster, id, orderedMs), memberMs: Date.now() - orderedMs };
}

interface LogLine {
  readonly time: number;
  readonly node: string;
  readonly group?: string;
  readonly msg: string;
}

/** Parses a log, skipping plain text printed before the logger started. */
const linesOf = (log: string): readonly LogLine[] =>
  log
    .split('\n')
    .filter((line) => /^\{.*\}$/.test(line))
    .map((line) => JSON.parse(line) as LogLine);

function streamTo(cluster: LocalCluster, id: string, sinceMs: number): Stream {
  const lines = cluster.nodes
    .flatMap((node) => linesOf(cluster.logOf(node)))
    .filter(({ group, time }) => group === SHARD && time >= sinceMs)
    .sort((a, b) => a.time - b.time);
  const begun = lines.filter(({ msg }) => msg.startsWith('sending a snapshot ') && msg.endsWith(` to ${id}`));
  const ended = lines.find(({ msg }) => msg === `snapshot to ${id}: completed`);
  const began = begun.findLast(({ node, time }) => node === ended?.node && time <= ended.time);
  if (ended === undefined || began === undefined) throw new Error(`${id} has become a member without a snapshot`);
  return { sender: ended.node, streamMs: ended.time - began.time, streams: begun.length };
}
