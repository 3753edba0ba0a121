/** The composition root of a node: opens disk, sockets and telemetry, wires them to the cluster node, and closes them in order. */
import { readFileSync, statfsSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import { totalmem } from 'node:os';
import { join } from 'node:path';
import { getHeapStatistics } from 'node:v8';
import { type Logger, pino } from 'pino';
import {
  isNearlyFull,
  openLogStorage,
  openTcpTransport,
  type RaftSettings,
  type TcpTransportOptions,
} from '../../raft/index.js';
import { parseAddress } from '../../raft/transport/address.js';
import type { NodeConfig } from '../config/config.js';
import { createHttpApi } from '../http/http-api.js';
import { LogMemory } from '../replica/log-memory.js';
import { largeWriteBuffersFor, openLevelEngines } from '../store/engine/index.js';
import { LogRateLimiter } from '../telemetry/log-rate-limiter.js';
import { ReadinessLogger } from '../telemetry/readiness-logger.js';
import { startTelemetry } from '../telemetry/telemetry.js';
import { ClusterNode } from './cluster-node.js';
import { hasLog, type Identity, openIdentity, saveIdentity, savePeersUnlessDiskFull } from './identity.js';
import { systemBusyMs, systemClock, systemRandom } from './system-ports.js';

const MIB = 1024 * 1024;
/** How long requests under way may take after SIGTERM. */
const GRACE_MS = 5_000;
const MAX_OPERATIONS = 20_000;
/** How often the node's readiness is looked at, and the memory that its logs take. */
const LOOK_MS = 1_000;

export interface RunningNode {
  /** `http://host:port` as it listens. */
  readonly http: string;
  /** Resolves when the node has ended, also by itself; rejects with the reason it could not go on. */
  readonly closed: Promise<void>;
  /** Lets requests under way finish, then stops. */
  close(): Promise<void>;
}

export async function startNode(config: NodeConfig): Promise<RunningNode> {
  const log = openLog(config);
  let identity = openIdentity(config.dataDir, config.id);
  if (knowsNoCluster(config, identity)) throw new Error(noCluster(config));
  const closers: (() => Promise<unknown>)[] = [];
  const closeAll = async (): Promise<void> => {
    for (const close of closers.splice(0).reverse()) await close();
  };
  let ended: (error: Error | null) => void = () => undefined;
  const closed = new Promise<void>((resolve, reject) => {
    ended = (error) => (error === null ? resolve() : reject(error));
  });
  closed.catch(() => undefined);
  const fatal = (error: Error): void => {
    log.fatal({ err: error }, 'this node cannot go on');
    ended(error);
  };
  try {
    const logDirectory = join(config.dataDir, 'log');
    if (identity.clusterId !== null && !hasLog(logDirectory)) throw new Error(lostLog(config, identity.clusterId));
    const wal = await openLogStorage({ directory: logDirectory });
    closers.push(() => wal.close());
    wal.onFailure(fatal);
    const engines = await openEngines(config);
    // Ends after the connections: between the node's end and theirs nobody could tell what becomes of requests.
    const telemetry = startTelemetry(config.id);
    closers.push(() => telemetry.close());
    // Peers may dial before the node stands: then nothing speaks against them yet.
    let admitting: ClusterNode | null = null;
    const transport = await openTransport(config, log, {
      incarnation: identity.incarnation,
      clusterId: () => identity.clusterId,
      admit: (peer) => admitting?.admit(peer.node) ?? null,
    });
    closers.push(() => transport.close());
    const logMemory = new LogMemory(config.raft.snapshotLogBytes, {
      heapBytes: getHeapStatistics().heap_size_limit,
      memoryBytes: memoryBytes(),
    });
    const node = await ClusterNode.start(
      setupOf(config, identity, logMemory),
      {
        clock: systemClock,
        random: systemRandom,
        log: wal,
        transport,
        engines,
        busyMs: systemBusyMs,
        nearlyFull: () => isNearlyFull(logDirectory),
      },
      {
        event: (level, text, fields) => log[level](fields, text),
        fatal,
        saveClusterId: (clusterId) => {
          identity = { ...identity, clusterId };
          saveIdentity(config.dataDir, identity);
        },
        savePeers: (peers) => {
          identity = savePeersUnlessDiskFull(config.dataDir, identity, peers, (error) =>
            log.warn({ err: error }, 'the addresses of other nodes could not be kept'),
          );
        },
      },
    );
    admitting = node;
    closers.push(() => node.close());
    telemetry.observe(node, wal);
    const http = await listenHttp(config, node, telemetry, log);
    closers.push(() => http.close());
    log.info({ http: http.url, peer: config.listen.peer }, 'node is up');
    const watch = new ReadinessLogger((level, text, fields) => log[level](fields, text));
    const looking = setInterval(() => {
      watch.observe(node.admin.readiness());
      logMemory.update(node.host, process.memoryUsage().arrayBuffers);
    }, LOOK_MS);
    closers.push(async () => clearInterval(looking));
    return {
      http: http.url,
      closed,
      close: async () => {
        log.info('node stops, as asked');
        await node.transferLeaderships();
        await closeAll();
        log.info('node has stopped');
        ended(null);
      },
    };
  } catch (error) {
    await closeAll();
    throw error;
  }
}

/**
 * To stdout. What cannot be written, since the disk is full (F36) or nobody reads, is tried again every second; beyond 1 MiB lines are
 * lost. By itself pino ends the process then, and even that waits until there is room, since it writes asynchronously.
 */
function openLog({ id, log }: NodeConfig): Logger {
  const out = pino.destination({
    sync: true,
    // Without one there is no periodic flush.
    minLength: 1,
    maxLength: MIB,
    periodicFlush: 1_000,
    // Else it would sleep, and the node with it.
    retryEAGAIN: () => false,
  });
  out.on('error', () => undefined);
  return pino({ level: log.level, base: { node: id } }, out);
}

const knowsNoCluster = ({ bootstrap, join }: NodeConfig, { clusterId, peers }: Identity): boolean =>
  bootstrap === null && join.length === 0 && clusterId === null && peers.size === 0;

const noCluster = ({ dataDir }: NodeConfig): string =>
  `${dataDir} holds no cluster, and the configuration has neither bootstrap, to make one, nor join, to become part of one`;

/** Of the machine, or of the container. A limit of 0 is one that is not known. */
const memoryBytes = (): number => Math.min(totalmem(), process.constrainedMemory() || Number.POSITIVE_INFINITY);

function openEngines({ dataDir }: NodeConfig): ReturnType<typeof openLevelEngines> {
  const { blocks, bsize } = statfsSync(dataDir);
  const largeWriteBuffers = largeWriteBuffersFor(memoryBytes(), blocks * bsize);
  return openLevelEngines({ directory: join(dataDir, 'state'), largeWriteBuffers });
}

function openTransport(
  config: NodeConfig,
  log: Logger,
  who: Pick<TcpTransportOptions, 'incarnation' | 'clusterId' | 'admit'>,
): ReturnType<typeof openTcpTransport> {
  const quiet = new LogRateLimiter(() => systemClock.monotonicMs());
  return openTcpTransport({
    ...who,
    self: config.id,
    listen: addressOf(config.listen.peer),
    clock: systemClock,
    random: systemRandom,
    onEvent: (event) => {
      if (!quiet.allow(event)) return;
      // A refusal does not pass by itself: another disk, another cluster, a node that has left.
      log[event.name.endsWith('_refused') ? 'warn' : 'info']({ event }, 'transport');
    },
  });
}

/** A node that belongs to a cluster has had a log: an empty one would confirm what the lost one denies (F25). */
const lostLog = (config: NodeConfig, clusterId: string): string =>
  `${config.dataDir} belongs to cluster ${clusterId}, but its log is lost: put the log back, or remove node ${config.id} from the cluster and let it join as a new one with an empty data_dir`;

async function listenHttp(
  config: NodeConfig,
  node: ClusterNode,
  telemetry: ReturnType<typeof startTelemetry>,
  log: Logger,
): Promise<{ url: string; close: () => Promise<void> }> {
  const api = createHttpApi({
    kv: node.kv,
    admin: node.admin,
    config: {
      valueBytes: config.limits.valueBytes,
      inflightBytes: config.limits.inflightBytes,
      cors: config.cors.origins.length > 0 ? { origins: config.cors.origins } : null,
    },
    log,
    metrics: telemetry.requests,
    prometheus: telemetry.prometheus,
  });
  api.server.maxConnections = connectionsMax();
  const { host, port } = addressOf(config.listen.http);
  await new Promise<void>((resolve, reject) => {
    api.server.once('error', reject);
    api.server.listen(port, host, () => {
      api.server.off('error', reject);
      resolve();
    });
  });
  const bound = api.server.address() as AddressInfo;
  const name = bound.family === 'IPv6' ? `[${bound.address}]` : bound.address;
  return { url: `http://${name}:${bound.port}`, close: () => api.close(GRACE_MS) };
}

/** Half of the descriptors that this process may have: without one for the next file of log or engine the node would have to end. */
function connectionsMax(): number {
  try {
    const limit = /^Max open files +(\d+)/m.exec(readFileSync('/proc/self/limits', 'utf8'))?.[1];
    return limit === undefined ? Number.POSITIVE_INFINITY : Number(limit) >> 1;
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}

function setupOf(config: NodeConfig, identity: Identity, logMemory: LogMemory) {
  const raft: RaftSettings = {
    heartbeatMs: config.raft.heartbeatMs,
    electionTimeoutMs: config.raft.electionTimeoutMs,
    get snapshotLogBytes() {
      return logMemory.groupBytes;
    },
    catchUpLogBytes: logMemory.catchUpBytes,
    maxInflightMessages: 256,
    maxInflightBytes: 16 * MIB,
    maxMessageBytes: 1 * MIB,
    maxUncommittedBytes: Math.max(config.limits.inflightBytes, 16 * MIB),
    rowCacheBytes: 32 * MIB,
  };
  return {
    self: {
      id: config.id,
      http: config.advertise.http,
      peer: config.advertise.peer,
      labels: config.labels,
      incarnation: identity.incarnation,
    },
    clusterId: identity.clusterId,
    bootstrap:
      config.bootstrap === null
        ? null
        : {
            nodes: new Map(Object.entries(config.bootstrap.nodes)),
            shards: config.bootstrap.shards,
            replicas: config.bootstrap.replicas,
          },
    join: config.join,
    knownPeers: identity.peers,
    raft,
    maxOperations: MAX_OPERATIONS,
    inflightBytes: config.limits.inflightBytes,
  };
}

/** The configuration has been checked: what is here is an address. */
function addressOf(text: string): { host: string; port: number } {
  const address = parseAddress(text);
  if (address === null) throw new Error(`invariant: ${text} is not host:port`);
  return address;
}
