/**
 * Manages the data directory of a development cluster.
 *
 *     quorate-dev.json   initial topology; also marks the directory as that of a dev cluster
 *     dev.pid            lock file: PID and start time of the supervisor
 *     certs/, root.token only in a secure cluster
 *     root.header        the token as an HTTP header, for curl
 *     n1/node.yaml       rewritten at every start
 *     n1/data/           node data
 *     n1/node.log        node output, rotated to node.log.1
 *
 * Any other file belongs to the user, and is never deleted or overwritten.
 */

import { execFileSync } from 'node:child_process';
import {
  closeSync,
  existsSync,
  lstatSync,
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
import { dirname, join, resolve } from 'node:path';
import { stringify } from 'yaml';
import * as z from 'zod';
import { outdatedDirectoryMessage } from '../../config/outdated-directory.ts';
import { CliError } from '../common/errors.ts';
import { makeDirectory } from '../common/make-directory.ts';

const FORMAT = 2;
const MARKER = 'quorate-dev.json';
const LOCK = 'dev.pid';
export const TOKEN_HEADER_FILE = 'root.header';
const CONFIG_HEADING = '# Written by quorate dev at every start.';
/** libuv's flag for opening a file exclusively on Windows. Node.js has no name for it. */
const UV_FS_O_EXLOCK = 0x1000_0000;
const PEER_PORT_OFFSET = 100;
const REDIS_PORT_OFFSET = 200;
/** For more peer ports than fit below the Redis ports. */
const MANY_PEERS_PORT_OFFSET = 300;

const markerSchema = z.strictObject({
  format: z.literal(FORMAT),
  nodes: z.int().min(2),
  shards: z.int().min(1),
  replicas: z.int().min(2),
  /** The first node's original HTTP port. Peer ports are derived from it. */
  port: z.int().min(1),
  /** Omitted while 1, like the next. */
  workers: z.int().min(1).optional(),
  /** The peer ports of each node: the most workers that it has had, because those beyond a cut run until they are drained. */
  peer_ports: z.int().min(1).optional(),
});

/** Fixed when the directory is created, except for the workers. */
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

/** Throws if the directory has files but no cluster. Call it before locking, which would replace a user's `dev.pid`. */
export function refuseUnrelated(directory: string): void {
  const names = existsSync(directory) ? readdirSync(directory) : [];
  if (!names.includes(MARKER) && names.some((name) => name !== LOCK))
    throw new CliError(`${directory} is not empty and is not a dev cluster; use a different --data`);
}

/** Returns null if the directory has no cluster yet. Throws on an unsupported format. */
export function readTopology(directory: string): Topology | null {
  const file = join(directory, MARKER);
  if (!existsSync(file)) return null;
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
  const { format: _, ...topology } = marker.data;
  return topology;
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

const nodeIds = (count: number): string[] => Array.from({ length: count }, (_, i) => `n${i + 1}`);

/** Returns the text of a node's configuration if `dev` wrote it, and otherwise ''. */
function writtenConfig(directory: string, id: string): string {
  const file = join(directory, id, 'node.yaml');
  const text = existsSync(file) ? readFileSync(file, 'utf8') : '';
  return text.startsWith(CONFIG_HEADING) ? text : '';
}

/** The credentials decide only if there is no configuration, because a user may keep files of the same names here. */
export function isSecured(directory: string): boolean {
  const config = writtenConfig(directory, 'n1');
  if (config !== '') return /^tls:/m.test(config);
  return ['certs/ca.crt', 'root.token'].every((name) => existsSync(join(directory, name)));
}

/**
 * Lists what `dev` writes for a cluster, apart from the marker and the lock. The configurations come last, because
 * they show what is left to delete after an interrupted wipe.
 */
function clusterPaths(directory: string, ids: readonly string[], secure: boolean): string[] {
  const certificates = ['ca', ...ids].flatMap((name) => [`certs/${name}.crt`, `certs/${name}.key`]);
  return [
    ...(secure ? ['root.token', TOKEN_HEADER_FILE, ...certificates] : []),
    ...ids.flatMap((id) => ['data', 'node.log', 'node.log.1', 'node.yaml'].map((name) => `${id}/${name}`)),
  ].map((name) => join(directory, name));
}

/** The same for the cluster that is in the directory now. */
function ownPaths(directory: string): string[] {
  let ids: string[];
  try {
    ids = nodeIds(readTopology(directory)?.nodes ?? 0);
  } catch {
    // --fresh must also work with a corrupt or outdated marker.
    ids = readdirSync(directory).filter((name) => /^n\d+$/.test(name) && writtenConfig(directory, name) !== '');
  }
  return clusterPaths(directory, ids, isSecured(directory));
}

/** Throws if a cluster of this kind would take over a file of the user, which a later --fresh would then delete. */
export function refuseTakeover(directory: string, topology: Topology, secure: boolean): void {
  const own = ownPaths(directory);
  const needed = clusterPaths(directory, nodeIds(topology.nodes), secure);
  const taken = needed.find((path) => !own.includes(path) && existsSync(path));
  if (taken !== undefined)
    throw new CliError(`${taken} was not created by quorate dev; move it away, or use a different --data`);
}

function removeIfEmpty(directory: string): void {
  if (lstatSync(directory, { throwIfNoEntry: false })?.isDirectory() && readdirSync(directory).length === 0)
    rmdirSync(directory);
}

/** Deletes the cluster's files. Keeps the marker, so that an interrupted wipe can be repeated. Needs the lock. */
export function wipe(directory: string): void {
  const paths = ownPaths(directory);
  for (const path of paths) rmSync(path, { recursive: true, force: true });
  for (const parent of new Set(paths.map(dirname))) if (parent !== directory) removeIfEmpty(parent);
}

export const firstPeerPort = ({ port, nodes, peer_ports: ports = 1 }: Topology): number =>
  port + (PEER_PORT_OFFSET + nodes * ports <= REDIS_PORT_OFFSET ? PEER_PORT_OFFSET : MANY_PEERS_PORT_OFFSET);

export function filesOf(directory: string, topology: Topology, httpPort: number, secure: boolean): NodeFiles[] {
  return nodeIds(topology.nodes).map((id, i) => {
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
      peerPort: firstPeerPort(topology) + i * (topology.peer_ports ?? 1),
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
      workers: topology.workers,
      bootstrap: { nodes: peers, shards: topology.shards, replicas: topology.replicas },
      ...shared,
    });
    writeFileSync(node.config, `${CONFIG_HEADING} To tune settings use QUORATE_* variables.\n${text}`);
  }
}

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

/** Takes the lock, replacing a stale one. Throws if another supervisor holds it. */
export function lockDirectory(directory: string): DirectoryLock {
  const file = join(directory, LOCK);
  const isNew = !existsSync(directory);
  makeDirectory(directory);
  const unlock = (fd: number): void => {
    rmSync(file, { force: true });
    closeSync(fd);
    if (isNew) removeIfEmpty(directory);
  };
  let wasStale = false;
  for (let attempt = 0; attempt < 3; attempt++) {
    try {
      const fd = openSync(file, 'wx');
      writeSync(fd, `${process.pid} ${startTimeOf(process.pid)}\n`);
      return { wasStale, release: () => unlock(fd) };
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
