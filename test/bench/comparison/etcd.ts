/** Runs a local three-node etcd. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { freePorts } from '../../e2e/support/ports.js';
import { until } from '../../e2e/support/until.js';

const NODES = 3;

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

/** Runs `work` on a new cluster, on the same file system as Quorate's. */
export async function withEtcd<T>(
  { program }: Etcd,
  work: (endpoints: string[], pids: number[]) => Promise<T>,
): Promise<T> {
  const dir = mkdtempSync(join(tmpdir(), 'quorate-etcd-'));
  const urls = (await freePorts(3 * NODES)).map((port) => `http://127.0.0.1:${port}`);
  const [grpc, http, peers] = [urls.splice(0, NODES), urls.splice(0, NODES), urls];
  const children = peers.map((peer, i) => {
    const args = [
      `--name=e${i}`,
      `--initial-cluster=${peers.map((url, j) => `e${j}=${url}`)}`,
      `--data-dir=${join(dir, `e${i}`)}`,
      `--listen-peer-urls=${peer}`,
      `--initial-advertise-peer-urls=${peer}`,
      `--listen-client-urls=${grpc[i]}`,
      `--advertise-client-urls=${grpc[i]}`,
      // etcd recommends that gRPC does not share its port with HTTP.
      `--listen-client-http-urls=${http[i]}`,
    ];
    return spawn(program, [...args, ...SETTINGS], { stdio: ['ignore', 'ignore', 'inherit'] });
  });
  const exits = children.map((child) => once(child, 'exit'));
  const kill = (): void => {
    for (const child of children) child.kill('SIGKILL');
  };
  process.once('exit', kill);
  try {
    for (const url of http) await until('a healthy etcd', 30_000, async () => (await fetch(`${url}/health`)).ok);
    return await work(
      grpc,
      children.map(({ pid }) => pid!),
    );
  } finally {
    process.off('exit', kill);
    kill();
    await Promise.all(exits);
    rmSync(dir, { recursive: true, force: true });
  }
}
