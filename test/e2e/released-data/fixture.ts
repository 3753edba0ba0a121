/** What the script that makes a data fixture and the test that reads it have in common. */
import { join } from 'node:path';
import { setAccess } from '../../../src/kv/chaos/support/raw-http.ts';
import { RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import { QuorateClient } from '../../../src/kv/client/index.ts';
import { keysNamed } from '../support/keys.ts';
import { LocalCluster, type LocalClusterOptions } from '../support/local-cluster.ts';

export const FIXTURES = join(import.meta.dirname, '../../fixtures');
/** The content of `root.token`. A node does not store it. */
export const ROOT_TOKEN = 'root-token-of-the-data-fixtures';

/** The same writes are made twice, under these names: before all nodes have saved their state, and afterwards. */
export const PHASES = ['applied', 'logged'] as const;
export type Phase = (typeof PHASES)[number];

export interface Level2Facts {
  readonly backupToken: string;
  /** The path and query of a lock's release, which was sent with the phase as its idempotency key. */
  readonly release: string;
  /** The time of a restore point with the writes of this phase, and none of the next. */
  readonly point: string;
}

export interface Level4Facts {
  /** A plan that added a shard, gave s1 the weight `WEIGHT`, and was cancelled. */
  readonly cancelled: string;
  /** The plan that undid the cancelled one. */
  readonly undo: string;
  /** A cursor of a watch of the hash tag `{PHASE}`, from before the write to `{PHASE}key`. */
  readonly tagCursor: string;
}

/** What the cluster chose during a phase. */
export interface PhaseFacts {
  /** A watch cursor from before the writes. */
  readonly cursor: string;
  readonly textRevision: string;
  readonly lease: string;
  readonly lockToken: string;
  readonly token: string;
  readonly revokedToken: string;
  /** Absent for release 0.3.0, which has feature level 1. */
  readonly level2?: Level2Facts;
  /** The id of a stored backup receipt. Absent below feature level 3, as are the keys of `placeOrders`. */
  readonly receipt?: string;
  /** Absent below feature level 4. */
  readonly level4?: Level4Facts;
}

/** The content of `facts.json`. */
export interface Facts extends Record<Phase, PhaseFacts> {
  /** Unix time at which the cluster had stopped. */
  readonly stoppedMs: number;
  readonly clusterId: string;
  readonly plan: string;
  /** The cluster whose backup this one restored before its first write. Absent below feature level 4. */
  readonly ancestor?: string;
  /** Absent below feature level 5. */
  readonly hasLevel5?: boolean;
  /** Absent below feature level 6. */
  readonly hasLevel6?: boolean;
  /** Of each node. Default: 1. */
  readonly workers?: number;
}

export interface FixtureCluster {
  readonly cluster: LocalCluster;
  readonly client: QuorateClient;
  /** Sends commands of the Redis protocol on a new connection. */
  redis(...commands: string[]): Promise<unknown[]>;
  close(): Promise<void>;
}

/** Starts three nodes that require tokens. They have no TLS, because certificates depend on the date. */
export async function startFixtureCluster(options: LocalClusterOptions = {}): Promise<FixtureCluster> {
  const cluster = await LocalCluster.start({
    ...options,
    redis: true,
    config: { auth: { root_token_file: join(import.meta.dirname, 'root.token') } },
    prepare: (node) => {
      setAccess(node.http, { token: ROOT_TOKEN });
      options.prepare?.(node);
    },
  });
  const client = new QuorateClient({ endpoints: cluster.endpoints, token: ROOT_TOKEN });
  return {
    cluster,
    client,
    async redis(...commands) {
      const connection = await RespClient.connect(cluster.nodes[0]!.redis!, { token: ROOT_TOKEN });
      return connection.pipeline(commands.map((line) => line.split(' '))).finally(() => connection.close());
    },
    close() {
      client.close();
      return cluster.close();
    },
  };
}

export const ALL_BYTES = Buffer.from(Array.from({ length: 256 }, (_, i) => i));
export const binaryKey = (phase: Phase): Buffer => Buffer.concat([Buffer.from(`${phase}/`), Buffer.of(0, 255)]);
/** Enough keys to reach every shard. */
export const spreadKeys = (phase: Phase): string[] => [...'abcdefghijkl'].map((name) => `${phase}/txn/${name}`);

/** More keys than one transaction could write at feature level 1. */
export const wideKeys = (phase: Phase): string[] => keysNamed(`${phase}:w`, 1_001);

export const WEIGHT = 2;

/** Nodes that have been drained. Only the first may join again. */
export const DRAINED = { reusable: 'n4', permanent: 'n5' };

/** The writes that have idempotency keys. Repeating them must return the same results, and change nothing. */
export async function writeOnce(client: QuorateClient, phase: Phase) {
  const txn = client.txn();
  for (const key of spreadKeys(phase)) txn.incr(key, 3);
  await txn.commit({ idempotencyKey: `${phase}-txn` });
  return {
    counter: (await client.incr(`${phase}/counter`, 41, { idempotencyKey: `${phase}-incr` })).value,
    deleted: (await client.delete(`${phase}/deleted`, { idempotencyKey: `${phase}-delete` })) !== null,
  };
}

/** Tries to overwrite, delete and transact on the phase's held lock. Returns the error code of each attempt. */
export function writeToHeldLock(client: QuorateClient, phase: Phase): Promise<unknown[]> {
  const lock = `${phase}-lock`;
  const txn = client.txn().put(lock, 'broken');
  for (const key of spreadKeys(phase)) txn.incr(key);
  const writes = [client.put(lock, 'broken'), client.delete(lock), txn.commit()];
  return Promise.all(writes.map((write) => write.then(() => 'written').catch(({ code }) => code)));
}

export const MAX_LATENCY_MS = 80;
export const logName = (phase: Phase): string => `{${phase}-log}`;
/** So large that a change of another field of its hash is logged as a splice. */
export const LARGE_FIELD = 'field'.repeat(200);

/** The writes of feature level 5 that have idempotency keys. Returns their results, which a repetition must not change. */
export async function writeLevel5Once(client: QuorateClient, phase: Phase) {
  const once = (name: string) => ({ idempotencyKey: `${phase}-${name}` });
  const takeQuota = (name: string) =>
    client.incr(`${phase}-quota`, 1, { max: 1, ...once(name) }).then(
      ({ value }) => value,
      ({ code }) => code,
    );
  const claim = (name: string) =>
    client
      .txn()
      .ifEmpty({ prefix: `${phase}-claims/` })
      .put(`${phase}-claims/${name}`, name)
      .append(logName(phase), name)
      .commit(once(`claim-${name}`));
  return {
    position: (await client.log(logName(phase)).append('alone', once('append'))).position,
    quota: [await takeQuota('granted'), await takeQuota('refused')],
    claims: [(await claim('first')).succeeded, (await claim('second')).succeeded],
  };
}

export const orderKeys = (phase: Phase): string[] => keysNamed(`${phase}-orders/`, 20);

/** Concurrent transactions on one key, which share commits. Repeating them changes nothing. One fails its comparison. */
export async function placeOrders(client: QuorateClient, phase: Phase): Promise<void> {
  const order = (key: string) => client.txn().put(key, key).incr(`${phase}-sold`);
  await Promise.all([
    ...orderKeys(phase).map((key) => order(key).commit({ idempotencyKey: key })),
    order(`${phase}-orders/rejected`)
      .ifExists(`${phase}-missing`)
      .commit({ idempotencyKey: `${phase}-rejected` }),
  ]);
}
