/**
 * Manages the data directory of a development cluster.
 *
 *     quorate-dev.json   initial topology; also marks the directory as safe to wipe
 *     dev.pid            lock file: PID and start time of the supervisor
 *     certs/, root.token only in a secure cluster
 *     n1/node.yaml       rewritten at every start
 *     n1/data/           node data
 *     n1/node.log        node output, rotated to node.log.1
 */

import { execFileSync } from 'node:child_process';
import {
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  rmdirSync,
  rmSync,
  unlinkSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { join, resolve } from 'node:path';
import { stringify } from 'yaml';
import * as z from 'zod';
import { outdatedDirectoryMessage } from '../../config/outdated-directory.js';
import { CliError } from '../common/errors.js';
import { makeDirectory } from '../common/make-directory.js';

const FORMAT = 2;
const MARKER = 'quorate-dev.json';
const LOCK = 'dev.pid';
/** libuv's flag for opening a file exclusively on Windows. Node.js has no name for it. */
const UV_FS_O_EXLOCK = 0x1000_0000;
export const PEER_PORT_OFFSET = 100;
const REDIS_PORT_OFFSET = 200;

const markerSchema = z.strictObject({
  format: z.literal(FORMAT),
  nodes: z.int().min(2),
  shards: z.int().min(1),
  replicas: z.int().min(2),
  /** The first node's original HTTP port. Peer ports are derived from it and never change. */
  port: z.int().min(1),
});

/** Fixed when the directory is created. */
export type Topology = Readonly<Omit<z.infer<typeof markerSchema>, 'format'>>;

export interface NodeFiles {
  readonly id: string;
  readonly directory: string;
  readonly config: string;
  readonly log: string;
  readonly url: string;
  readonly redisUrl: string;
  readonly httpPort: number;
  readonly peerPort: number;
  readonly redisPort: number;
}

const HOST = '127.0.0.1';

/** Returns null for an empty or missing directory. Throws on unrelated files or an unsupported format. */
export function readTopology(directory: string): Topology | null {
  const file = join(directory, MARKER);
  if (!existsSync(file)) {
    if (existsSync(directory) && readdirSync(directory).some((name) => name !== LOCK)) {
      throw new CliError(`${directory} is not empty and is not a dev cluster; use a different --data`);
    }
    return null;
  }
  let parsed: unknown;
  try {
    parsed = JSON.parse(readFileSync(file, 'utf8'));
  } catch {
    throw new CliError(`${file} is corrupt; use --fresh to delete the data and start over`);
  }
  const marker = markerSchema.safeParse(parsed);
  if (!marker.success) {
    throw new CliError(`${file} has an unsupported format; use a different --data`);
  }
  const { nodes, shards, replicas, port } = marker.data;
  return { nodes, shards, replicas, port };
}

/** Throws if an older version wrote the directory. Only reads, so that it can run before the directory is locked. */
export function refuseOutdated(directory: string): void {
  let format: number;
  try {
    ({ format } = JSON.parse(readFileSync(join(directory, MARKER), 'utf8')));
  } catch {
    // `readTopology` handles a missing or corrupt file.
    return;
  }
  if (format < FORMAT) throw new CliError(`${outdatedDirectoryMessage(directory)}. To delete the data, use --fresh`);
}

export function writeTopology(directory: string, topology: Topology): void {
  mkdirSync(directory, { recursive: true });
  writeFileSync(join(directory, MARKER), `${JSON.stringify({ format: FORMAT, ...topology }, null, 2)}\n`);
}

/** Deletes everything but the lock, which the caller must hold. Throws if the marker file is missing. */
export function wipe(directory: string): void {
  if (!existsSync(directory)) return;
  const found = readdirSync(directory).filter((name) => name !== LOCK);
  if (found.length === 0) return;
  if (!found.includes(MARKER)) {
    throw new CliError(`--fresh: ${directory} is not a dev cluster; nothing was deleted`);
  }
  // Delete the marker last, so that an interrupted wipe can be repeated.
  for (const name of found) if (name !== MARKER) rmSync(join(directory, name), { recursive: true, force: true });
  rmSync(join(directory, MARKER));
}

export function filesOf(directory: string, topology: Topology, httpPort: number, secure: boolean): NodeFiles[] {
  return Array.from({ length: topology.nodes }, (_, i) => {
    const id = `n${i + 1}`;
    const home = join(resolve(directory), id);
    const redisPort = httpPort + REDIS_PORT_OFFSET + i;
    return {
      id,
      directory: home,
      config: join(home, 'node.yaml'),
      log: join(home, 'node.log'),
      url: `${secure ? 'https' : 'http'}://${HOST}:${httpPort + i}`,
      redisUrl: `${secure ? 'rediss' : 'redis'}://${HOST}:${redisPort}`,
      httpPort: httpPort + i,
      peerPort: topology.port + PEER_PORT_OFFSET + i,
      redisPort,
    };
  });
}

/** Runs at every start, so that the files always match the installed version. */
export function writeNodeConfigs(nodes: readonly NodeFiles[], topology: Topology, shared: object = {}): void {
  const peers = Object.fromEntries(nodes.map((node) => [node.id, `${HOST}:${node.peerPort}`]));
  for (const node of nodes) {
    mkdirSync(node.directory, { recursive: true });
    const text = stringify({
      id: node.id,
      data_dir: join(node.directory, 'data'),
      listen: {
        http: `${HOST}:${node.httpPort}`,
        peer: `${HOST}:${node.peerPort}`,
        redis: `${HOST}:${node.redisPort}`,
      },
      bootstrap: { nodes: peers, shards: topology.shards, replicas: topology.replicas },
      ...shared,
    });
    writeFileSync(
      node.config,
      `# Written by quorate dev at every start. To tune settings use QUORATE_* variables.\n${text}`,
    );
  }
}

export const isSecured = (directory: string): boolean => existsSync(join(directory, 'certs'));

export interface DirectoryLock {
  /** True if the previous holder died without unlocking. Its nodes may still be shutting down. */
  readonly wasStale: boolean;
  release(): void;
}

/** Returns the start time of a process as one word, or '' if unavailable. Detects PID reuse. */
function startTimeOf(pid: number): string {
  try {
    if (process.platform === 'darwin') {
      const options = { encoding: 'utf8', env: { TZ: 'UTC' } } as const;
      return execFileSync('/bin/ps', ['-o', 'lstart=', '-p', `${pid}`], options).replace(/\s/g, '');
    }
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
    // The time is field 22. The command name in field 2 may itself contain parentheses.
    return stat.slice(stat.lastIndexOf(')') + 2).split(' ')[19] ?? '';
  } catch {
    return '';
  }
}

/** `owner` is the content of the lock file. */
function isRunning(owner: string): boolean {
  const [pidText, startTime] = owner.trim().split(' ');
  const pid = Number.parseInt(pidText ?? '', 10);
  if (!Number.isInteger(pid) || pid <= 0) return false;
  try {
    process.kill(pid, 0);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EPERM';
  }
  const now = startTimeOf(pid);
  return now === '' || startTime === undefined || startTime === now;
}

/**
 * Replaces `isRunning` on Windows, which soon reuses a PID and has no cheap way to read a start time. A supervisor keeps
 * its lock file open, and an open file cannot be opened exclusively.
 */
function isOpenElsewhere(file: string): boolean {
  try {
    closeSync(openSync(file, UV_FS_O_EXLOCK));
    return false;
  } catch {
    return true;
  }
}

/** Also removes the directory if nothing was written to it. */
function unlock(directory: string, file: string, fd: number): void {
  rmSync(file, { force: true });
  closeSync(fd);
  if (readdirSync(directory).length === 0) rmdirSync(directory);
}

/** Takes the lock, replacing a stale one. Throws if another supervisor holds it. */
export function lockDirectory(directory: string): DirectoryLock {
  const file = join(directory, LOCK);
  makeDirectory(directory);
  let wasStale = false;
  for (let attempt = 0; attempt < 3; attempt++) {
    try {
      const fd = openSync(file, 'wx');
      writeSync(fd, `${process.pid} ${startTimeOf(process.pid)}\n`);
      return { wasStale, release: () => unlock(directory, file, fd) };
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error;
    }
    const owner = readFileSync(file, 'utf8');
    if (process.platform === 'win32' ? isOpenElsewhere(file) : isRunning(owner)) {
      const pid = owner.split(' ')[0];
      throw new CliError(`${directory} is in use by quorate dev (pid ${pid}); stop it or use a different --data`);
    }
    wasStale = true;
    unlinkSync(file);
  }
  throw new CliError(`cannot lock ${file}: another quorate dev is starting on ${directory}`);
}
