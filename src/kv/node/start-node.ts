/** Runs a node on real disks and sockets: opens its resources in order and releases them in reverse. */

import { randomBytes, randomInt } from 'node:crypto';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { diskSpace, every, isDiskFull, isNearlyFull, isShortOfSpace, type RaftSettings } from '../../raft/index.ts';
import { isFirstWorker, nodeOfWorker, workerNumberOf } from '../../raft/transport/worker-id.ts';
import type { AdminService, KvService } from '../api/index.ts';
import { loadAuthSettings } from '../auth/token-files.ts';
import { logLimitBytes } from '../cluster/capacity/log-memory.ts';
import { DrainedWhileDownError } from '../cluster/peers/decommission.ts';
import { Fences } from '../cluster/peers/fences.ts';
import { delay } from '../cluster/rpc/waiting.ts';
import { commonSettingsOf } from '../config/common-settings.ts';
import type { NodeConfig } from '../config/config.ts';
import { Budget } from '../config/resources/budget.ts';
import { MemoryPlan } from '../config/resources/memory-plan.ts';
import { containerBytes, cpuMs, memoryUse, readResources } from '../config/resources/process-limits.ts';
import { checkNewNodeFits, checkReplicasCanOpen } from '../config/resources/startup-checks.ts';
import { Usage } from '../config/resources/usage.ts';
import { readVersion } from '../config/resources/version.ts';
import { CredentialStore } from '../config/tls/credential-store.ts';
import { uncoveredAddresses } from '../config/tls/uncovered-addresses.ts';
import { levelBuild, openLevelEngines, writeBufferBytesFor } from '../storage/engine/index.ts';
import { type NodeLogger, withInfoLevel } from '../telemetry/logger.ts';
import { memoryMetrics } from '../telemetry/metrics/memory.ts';
import { nodeMetrics } from '../telemetry/metrics/node.ts';
import { processMetrics } from '../telemetry/metrics/process.ts';
import { tlsMetrics } from '../telemetry/metrics/tls.ts';
import { EventLog } from '../telemetry/monitor/event-log.ts';
import { ResourceMeter } from '../telemetry/monitor/resource-meter.ts';
import { createStdoutLogger } from '../telemetry/stdout-logger.ts';
import { startTelemetry } from '../telemetry/telemetry.ts';
import { startTracing } from '../telemetry/traces/start-tracing.ts';
import { keepAddressSaved, loadAddress } from './address-file.ts';
import { ClusterNode } from './cluster-node.ts';
import { hideData, openDataDir } from './data-dir.ts';
import { DiskProbe } from './disk-probe.ts';
import { DiskReserve } from './disk-reserve.ts';
import { type Identity, saveIdentity, savePeersUnlessDiskFull } from './identity.ts';
import { Lifecycle } from './lifecycle.ts';
import { listenClients, listenPeers } from './listeners.ts';
import { loadFences, loadMarkers, saveFence, saveMarker } from './marker-files.ts';
import type { NodeSetup } from './node-options.ts';
import { deleteQuarantineOnceAdmitted } from './quarantine.ts';
import { Supervisor } from './supervisor.ts';
import { createNodeClock, systemBusyMs, systemClock, systemRandom } from './system-ports.ts';
import type { SupervisorLink } from './workers/supervisor-link.ts';
import { createSiblings, entryOf } from './workers/worker-config.ts';
import { serveSupervisor } from './workers/worker-services.ts';

const MIB = 1024 * 1024;
const MAX_OPERATIONS = 20_000;
const MONITOR_INTERVAL_MS = 250;
const START_RETRY_MS = 500;

export interface StartNodeOptions {
  /** Default: JSON lines on stdout at the configured level. */
  readonly logger?: NodeLogger;
  /** Set to false to open no listener for clients and use the node only through `kv` and `admin`. */
  readonly http?: boolean;
  /** How many nodes share the descriptors and memory of this process. Default: 1. */
  readonly nodesInProcess?: number;
  /** Set for `quorate dev` and embedded clusters, which do not warn about the published build of LevelDB. */
  readonly isDevelopment?: boolean;
  /** Set in a node with several workers. The configuration must be that of its assignment. */
  readonly link?: SupervisorLink | undefined;
}

export interface RunningNode {
  /** The URL of the HTTP listener, or null if it is disabled. */
  readonly http: string | null;
  /** The same for the Redis protocol. */
  readonly redis: string | null;
  /** Do not keep `kv` or `admin`: both are replaced if the node reopens after running out of descriptors. */
  readonly kv: KvService;
  readonly admin: AdminService;
  /** Resolves after a graceful shutdown. Rejects as soon as a fatal error occurs; the node then shuts itself down. */
  readonly closed: Promise<void>;
  /** Keeps serving until no majority depends on this node, for at most `limitMs`. Call `close` afterwards. */
  prepareStop(limitMs: number): Promise<void>;
  /** Shuts down gracefully, or waits for the shutdown in progress. Settles once all resources are released. */
  close(): Promise<void>;
}

/** Resolves when the node is listening, which may be before it is ready. Releases everything if startup fails. */
export async function startNode(config: NodeConfig, options: StartNodeOptions = {}): Promise<RunningNode> {
  const { link } = options;
  const log =
    options.logger ?? createStdoutLogger(nodeOfWorker(config.id), config.log.level, link && workerNumberOf(config.id));
  const { name: leveldb } = levelBuild();
  // Outlives a reopening of the node, at which the files may be invalid.
  const tls = config.tls && (await CredentialStore.open(nodeOfWorker(config.id), config.tls));
  const reserve = new DiskReserve(config.dataDir, link?.assignment.workers);
  const open = async (): Promise<RunningNode> => {
    const lifecycle = new Lifecycle(log);
    const node = await lifecycle
      .start(() => openNode(config, options, log, lifecycle, tls, reserve))
      .catch((error: unknown) => {
        if (isDiskFull(error)) reserve.release();
        throw error;
      });
    log.info({ http: node.http, redis: node.redis ?? undefined, peer: config.listen.peer, leveldb }, 'node started');
    return { ...node, closed: lifecycle.closed, close: () => lifecycle.stop() };
  };
  const supervisor = new Supervisor(await openOnceItFits(open, config.dataDir, log), open, systemClock, log);
  return {
    http: supervisor.current.http,
    redis: supervisor.current.redis,
    get kv() {
      return supervisor.current.kv;
    },
    get admin() {
      return supervisor.current.admin;
    },
    closed: supervisor.closed,
    prepareStop: (limitMs) => supervisor.current.prepareStop(limitMs),
    close: () => supervisor.close(),
  };
}

/** A node that has no identity yet fails instead: nothing depends on it, and its operator is watching. */
async function openOnceItFits(
  open: () => Promise<RunningNode>,
  dataDir: string,
  log: NodeLogger,
): Promise<RunningNode> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await open();
    } catch (error) {
      if (error instanceof DrainedWhileDownError) continue;
      if (!isDiskFull(error) || !existsSync(join(dataDir, 'node.json'))) throw error;
      // The second attempt has the space of the reserve.
      if (attempt === 2) log.warn({ err: error }, 'waiting for disk space');
      if (attempt > 1) await delay(systemClock, START_RETRY_MS);
    }
  }
}

async function openNode(
  config: NodeConfig,
  options: StartNodeOptions,
  log: NodeLogger,
  lifecycle: Lifecycle,
  tls: CredentialStore | null,
  reserve: DiskReserve,
) {
  const { link } = options;
  const events = new EventLog(config.id, systemClock, (level, text, fields) => log[level](fields, text));
  const event = events.emit;
  const fatal = (error: Error): void => lifecycle.fail(error);
  const logDirectory = join(config.dataDir, 'log');
  const budget = new Budget(
    readResources(options.nodesInProcess ?? 1, config.memoryBytes, link?.assignment.memoryDivisor),
  );
  const memory = new MemoryPlan(budget.memoryBytes, Number.isFinite(config.memoryBytes ?? containerBytes()));
  const clock = createNodeClock();
  lifecycle.onStop(clock.close);
  const tracing = await startTracing(config.id, log);
  lifecycle.onStop(() => tracing?.close());
  const auth = config.auth === null ? undefined : loadAuthSettings(config.auth, clock, event);
  const auditLog = auth === undefined ? log : withInfoLevel(log);
  const writeLog = withInfoLevel(log, { evenIfSilent: true });
  const opened = await openDataDir(config, event);
  const { wal } = opened;
  let { identity } = opened;
  lifecycle.onStop(() => wal.close());
  wal.onFailure(fatal);
  if (identity.clusterId === null) checkNewNodeFits(config, budget);
  const { name: build, reason } = levelBuild();
  const levelDb = { build, warns: build === 'published' && !options.isDevelopment };
  if (levelDb.warns) log.warn({ reason }, 'using the published LevelDB binding, which does not verify block checksums');
  const engines = await openEngines(config, memory, reserve);
  hideData(config.dataDir, event);
  // Closed after the transport, so that peers are not left connected to a node that no longer responds.
  const telemetry = startTelemetry(
    nodeOfWorker(config.id),
    log,
    link && {
      worker: workerNumberOf(config.id),
      gather: async () => (await link.channel.call('metrics')) ?? [],
    },
  );
  lifecycle.onStop(() => telemetry.close());

  // A peer is checked only once, when it connects. Until the node exists, the saved fences must therefore reject it.
  const fences = loadFences(config.dataDir, identity.incarnation);
  const savedFences = new Fences(fences, () => undefined);
  let admitter: ClusterNode | null = null;
  const transport = await listenPeers(config, budget, log, {
    clock,
    incarnation: identity.incarnation,
    clusterId: () => identity.clusterId,
    tls: tls?.current.peer,
    ownAddresses: [
      config.advertise.peer,
      loadAddress(config.dataDir) ?? config.bootstrap?.nodes[config.id] ?? [],
    ].flat(),
    onDuplicate: fatal,
    admit: (peer) => (admitter === null ? savedFences.rejectionOf(peer) : admitter.admit(peer)),
  });
  lifecycle.onStop(() => transport.close());

  const disk = new DiskProbe(config.dataDir, logDirectory, clock);
  lifecycle.onStop(() => disk.close());
  const syncDurations = [disk.syncDurations, ...(wal.syncDurations ? [wal.syncDurations] : [])];
  const resources = new ResourceMeter(clock, {
    version: readVersion(),
    cpuMs,
    busyMs: systemBusyMs,
    memory: () => memoryUse(budget.resources),
    syncDurations,
  });
  const raft = raftSettingsOf(config, memory, budget);
  const setup = setupOf(config, identity, raft, budget, link?.assignment.workers ?? 1);
  const node = await ClusterNode.start(
    { ...setup, fences, auth, levelDb, filterBytes: memory.filterBytes },
    {
      clock,
      random: systemRandom,
      secretBytes: randomBytes,
      log: wal,
      transport,
      engines,
      busyMs: systemBusyMs,
      cpuMs,
      syncDurations,
      resourceUse: () => ({
        ...resources.read(),
        ...(budget.resources.workers !== undefined && { memory_share_bytes: budget.memoryBytes }),
      }),
      diskSpace: () => disk.space,
      nearlyFull: () => reserve.isSpent || isNearlyFull(disk.space),
      certificateExpiresMs: () => tls?.expiresMs,
      shortOfSpace: () => reserve.isSpent || isShortOfSpace(disk.space),
      tracer: tracing?.tracer,
    },
    {
      event,
      audit: (level, text, fields) =>
        level === 'always' ? writeLog.info(fields, text) : auditLog[level](fields, text),
      recentEvents: events.recent,
      fatal,
      beforeResume: (replicas) => checkReplicasCanOpen(config.id, replicas, budget),
      saveClusterId: (clusterId) => {
        identity = { ...identity, clusterId };
        reserve.retrying(() => saveIdentity(config.dataDir, identity));
      },
      saveMinLevel: (minLevel) => {
        reserve.retrying(() => saveIdentity(config.dataDir, { ...identity, minLevel }));
        identity = { ...identity, minLevel };
      },
      saveClockOffset: (clockOffsetMs) => {
        try {
          saveIdentity(config.dataDir, { ...identity, clockOffsetMs });
          identity = { ...identity, clockOffsetMs };
          return true;
        } catch (error) {
          if (!isDiskFull(error)) fatal(error as Error);
          return false;
        }
      },
      savePeers: (peers) => {
        let isSaved = true;
        identity = savePeersUnlessDiskFull(config.dataDir, identity, peers, (error) => {
          isSaved = false;
          log.warn({ err: error }, 'disk full: peer addresses not saved');
        });
        return isSaved;
      },
      saveMarker: (name, isPresent) => reserve.retrying(() => saveMarker(config.dataDir, name, isPresent)),
      saveFence: (incarnation, kind) => {
        reserve.retrying(() => saveFence(config.dataDir, incarnation, kind));
        // The supervisor deletes its files, and starts it again only if the node is to have this worker.
        if (kind === 'drained' && !isFirstWorker(config.id)) link?.stop();
      },
    },
  );
  admitter = node;
  disk.start(node.host, wal, fatal);
  disk.maintain(
    reserve,
    () => engines.sizeBytes(),
    () => wal.full || wal.starved || engines.full,
  );
  lifecycle.onStop((graceful) => (graceful ? node.close() : node.abort()));
  telemetry.register(nodeMetrics(config.id, node, wal));
  keepAddressSaved(config.dataDir, identity, node.maps);
  deleteQuarantineOnceAdmitted(config.dataDir, identity, node.maps, event);

  const listening = { config, budget, node, telemetry, log, lifecycle, link };
  const clients =
    options.http === false
      ? null
      : await listenClients({ ...listening, tracer: tracing?.tracer, certificate: tls?.current.api });
  const checkAddresses = (): void => {
    if (tls === null || clients === null) return;
    for (const text of uncoveredAddresses(config, tls.current.api.cert)) {
      event('warn', text, { event: 'certificate_lacks_address' });
    }
  };
  checkAddresses();
  const reloading = tls?.watch(systemClock, event, ({ peer, api }) => {
    transport.setTls(peer);
    clients?.setCertificate(api);
    checkAddresses();
  });
  lifecycle.onStop(() => reloading?.cancel());
  if (tls !== null) telemetry.register(tlsMetrics(tls));

  const { host, maps } = node;
  const usage = new Usage({
    self: config.id,
    budget,
    host,
    maps,
    connections: clients?.gate.connections ?? null,
    event,
  });
  maps.onChange(() => usage.update());
  telemetry.register(processMetrics(clock, budget, usage, build === 'patched'));
  telemetry.register(memoryMetrics(node, memory, () => engines.compressionRatio()));
  const monitor = every(clock, MONITOR_INTERVAL_MS, () => {
    usage.update();
    const sizes = host.groups().map((group) => host.get(group)?.logBytes ?? 0);
    raft.snapshotLogBytes = Math.min(config.raft.snapshotLogBytes, logLimitBytes(sizes, memory.logBytes(host.size)));
  });
  lifecycle.onStop(() => monitor.cancel());
  // A fatal error stops the node's clock, so the wait would never end.
  const prepareStop = (limitMs: number) =>
    Promise.race([node.prepareStop(limitMs, config.shutdown.waitForMembers), lifecycle.closed.catch(() => {})]);
  if (link !== undefined && clients !== null) {
    const { gate, ports } = clients;
    serveSupervisor({ link, self: setup.self, node, gate, ports, telemetry, lifecycle, prepareStop });
  }

  // These two run first. After a fatal error, the node must not acknowledge anything more to its peers.
  lifecycle.onStop((graceful) => (graceful ? node.transferLeaderships() : transport.close()));
  lifecycle.onStop((graceful) => graceful && clients?.leaveService());
  return { http: clients?.http ?? null, redis: clients?.redis ?? null, kv: node.kv, admin: node.admin, prepareStop };
}

function openEngines(
  { dataDir }: NodeConfig,
  memory: MemoryPlan,
  reserve: DiskReserve,
): ReturnType<typeof openLevelEngines> {
  return openLevelEngines({
    directory: join(dataDir, 'state'),
    cacheBytes: memory.blockCacheBytes,
    indexBytes: memory.tableIndexBytes,
    writeBufferBytes: writeBufferBytesFor(memory.memtableBytes(1), diskSpace(dataDir).totalBytes),
    memtableBytes: (engines) => memory.memtableBytes(engines),
    onFull: () => reserve.release(),
  });
}

/** The caller lowers `snapshotLogBytes` while the logs are short of memory. */
function raftSettingsOf(
  config: NodeConfig,
  memory: MemoryPlan,
  budget: Budget,
): RaftSettings & { snapshotLogBytes: number } {
  return {
    heartbeatMs: config.raft.heartbeatMs,
    electionTimeoutMs: config.raft.electionTimeoutMs,
    snapshotLogBytes: config.raft.snapshotLogBytes,
    catchUpLogBytes: 32 * MIB,
    maxRowSnapshotBytes: 1 * MIB,
    maxInflightMessages: 256,
    maxInflightBytes: memory.appendWindowBytes,
    maxMessageBytes: 1 * MIB,
    maxUncommittedBytes: Math.max(
      config.limits.inflightBytes ?? Math.min(budget.inflightBytes / 3, 64 * MIB),
      16 * MIB,
    ),
    rowCacheBytes: memory.rowCacheBytes,
    rowHashSeed: randomInt(2 ** 30),
  };
}

function setupOf(
  config: NodeConfig,
  identity: Identity,
  raft: RaftSettings,
  budget: Budget,
  workers: number,
): Omit<NodeSetup, 'fences'> {
  const { bootstrap } = config;
  return {
    self: entryOf(config, identity.incarnation),
    workers,
    clusterId: identity.clusterId,
    minLevel: identity.minLevel,
    clockOffsetMs: identity.clockOffsetMs,
    bootstrap: bootstrap && {
      ...bootstrap,
      nodes: new Map(Object.entries(bootstrap.nodes)),
      siblings: identity.clusterId === null ? createSiblings(config, workers) : [],
    },
    join: config.join,
    knownPeers: identity.peers,
    markers: loadMarkers(config.dataDir),
    commonSettings: commonSettingsOf(config),
    raft,
    slowMarginMs: config.raft.slowMarginMs,
    stallTimeoutMs: config.disk.stallTimeoutMs,
    defaultRebuildAfterMs: config.defaults.rebuildAfterMs,
    budget,
    maxOperations: MAX_OPERATIONS,
    inflightBytes: config.limits.inflightBytes ?? budget.inflightBytes,
    valueBytes: config.limits.valueBytes,
    readBytes: config.limits.readBytes,
    maxWatchers: config.limits.watchers,
    watch: config.watch,
    throttle: config.throttle,
  };
}
