/** Runs a local three-node etcd. */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { until } from '../../../src/kv/chaos/support/until.ts';
import { freePorts } from '../../e2e/support/ports.ts';

const NODES = 3;
const WRITE_EVERY_MS = 500;
const WAIT_MS = 600_000;

/** Everything else has its default, including an fsync before each acknowledgement. */
const SETTINGS = [
  // The largest recommended quota, so that no write is rejected.
  `--quota-backend-bytes=${8 * 2 ** 30}`,
  // As much history as Quorate keeps for watches.
  '--auto-compaction-retention=10m',
  // Otherwise etcd logs every slow request.
  '--log-level=error',
];

export interface Etcd {
  readonly program: string;
  readonly version: string;
}

/** @throws if the program is not etcd 3.7, since a comparison with an older version would mislead */
export function checkEtcd(program: string): Etcd {
  const version = /^etcd Version: (\S+)/.exec(spawnSync(program, ['--version'], { encoding: 'utf8' }).stdout)?.[1];
  if (version?.startsWith('3.7.')) return { program, version };
  throw new Error(
    `${program} is ${version ? `etcd ${version}, ` : ''}not etcd 3.7 (docs/operators/benchmarks.md shows how to build it)`,
  );
}

/** Members are addressed by their index, from 0. */
export class EtcdCluster {
  /** The URLs for gRPC. */
  readonly endpoints: readonly string[];
  readonly #http: readonly string[];
  readonly #peers: readonly string[];
  readonly #program: string;
  readonly #dir: string;
  readonly #running = new Map<number, ChildProcess>();

  constructor(program: string, dir: string, ports: readonly number[]) {
    const urls = ports.map((port) => `http://127.0.0.1:${port}`);
    this.endpoints = urls.splice(0, NODES);
    this.#http = urls.splice(0, NODES);
    this.#peers = urls;
    this.#program = program;
    this.#dir = dir;
  }

  /** @throws if a member is not running */
  get pids(): number[] {
    if (this.#running.size < NODES) throw new Error('a member of etcd has exited');
    return this.endpoints.map((_, member) => this.#running.get(member)!.pid!);
  }

  dataDir(member: number): string {
    return join(this.#dir, `e${member}`);
  }

  /** Starts a member, and waits until it serves linearizable reads. */
  async start(member: number, clusterState: 'new' | 'existing'): Promise<void> {
    const args = [
      `--name=e${member}`,
      `--initial-cluster=${this.#peers.map((url, i) => `e${i}=${url}`)}`,
      `--initial-cluster-state=${clusterState}`,
      `--data-dir=${this.dataDir(member)}`,
      `--listen-peer-urls=${this.#peers[member]}`,
      `--initial-advertise-peer-urls=${this.#peers[member]}`,
      `--listen-client-urls=${this.endpoints[member]}`,
      `--advertise-client-urls=${this.endpoints[member]}`,
      // etcd recommends that gRPC does not share its port with HTTP.
      `--listen-client-http-urls=${this.#http[member]}`,
    ];
    const child = spawn(this.#program, [...args, ...SETTINGS], { stdio: ['ignore', 'ignore', 'inherit'] });
    this.#running.set(member, child);
    child.once('exit', () => this.#running.delete(member));
    const hasExited = (): boolean => !this.#running.has(member);
    // A check that began too early can hang until etcd's own timeout, which would count as part of its start.
    const check = () => fetch(`${this.#http[member]}/health`, { signal: AbortSignal.timeout(500) });
    // Without writes, a new member can stay unhealthy until the next compaction, ten minutes later. Deleting a missing
    // key adds a log entry and changes no data.
    const write = () => this.#call((member + 1) % NODES, 'kv/deleterange', { key: btoa('none') }).catch(() => null);
    const writes = setInterval(write, WRITE_EVERY_MS);
    await until('a healthy etcd', WAIT_MS, async () => hasExited() || (await check()).ok).finally(() =>
      clearInterval(writes),
    );
    if (hasExited()) throw new Error(`member ${member} of etcd has exited`);
  }

  async stop(member: number, signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    const child = this.#running.get(member);
    if (child?.kill(signal)) await once(child, 'exit');
  }

  /** Kills a member, deletes its data, and registers a new member at its address. Does not start it. */
  async wipe(member: number): Promise<void> {
    const { header } = await this.#call<{ header: { member_id: string } }>(member, 'maintenance/status', {});
    await this.stop(member);
    rmSync(this.dataDir(member), { recursive: true });
    // etcd rejects membership changes until the remaining members have been connected for five seconds.
    const change = (verb: string, body: object) =>
      until(
        `etcd to ${verb} a member`,
        60_000,
        () => this.#call((member + 1) % NODES, `cluster/member/${verb}`, body),
        500,
      );
    await until('a leader of etcd', 60_000, () => this.#call((member + 1) % NODES, 'kv/range', { key: btoa('none') }));
    await change('remove', { ID: header.member_id });
    await change('add', { peerURLs: [this.#peers[member]] });
  }

  /** @throws if no member leads */
  async leader(): Promise<number> {
    for (const member of this.endpoints.keys()) {
      const status = await this.#call<{ header: { member_id: string }; leader: string }>(
        member,
        'maintenance/status',
        {},
      );
      if (status.leader === status.header.member_id) return member;
    }
    throw new Error('etcd has no leader');
  }

  write(member: number, signal: AbortSignal): Promise<Response> {
    const body = JSON.stringify({ key: btoa('probe'), value: btoa('v') });
    return fetch(`${this.#http[member]}/v3/kv/put`, { method: 'POST', body, signal });
  }

  async countKeys(): Promise<number> {
    const all = { key: btoa('\0'), range_end: btoa('\0'), count_only: true };
    return Number((await this.#call<{ count: string }>(0, 'kv/range', all)).count);
  }

  async #call<T>(member: number, method: string, body: object): Promise<T> {
    const response = await fetch(`${this.#http[member]}/v3/${method}`, { method: 'POST', body: JSON.stringify(body) });
    if (!response.ok) throw new Error(`${method}: ${await response.text()}`);
    return (await response.json()) as T;
  }
}

/** Runs `work` on a new cluster, on the same file system as Quorate's. */
export async function withEtcd<T>({ program }: Etcd, work: (cluster: EtcdCluster) => Promise<T>): Promise<T> {
  const dir = mkdtempSync(join(tmpdir(), 'quorate-etcd-'));
  const cluster = new EtcdCluster(program, dir, await freePorts(3 * NODES));
  const kill = () => Promise.all(cluster.endpoints.map((_, member) => cluster.stop(member)));
  process.once('exit', kill);
  try {
    await Promise.all(cluster.endpoints.map((_, member) => cluster.start(member, 'new')));
    return await work(cluster);
  } finally {
    process.off('exit', kill);
    await kill();
    rmSync(dir, { recursive: true, force: true });
  }
}
