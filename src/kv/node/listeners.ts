/** Opens a node's network listeners: the peer transport, the HTTP API and the Redis protocol. */

import { lookup } from 'node:dns/promises';
import { once } from 'node:events';
import type { Server } from 'node:net';
import { DEFAULT_LIMITS, openTcpTransport, type TcpTransportOptions } from '../../raft/index.ts';
import { type HostPort, isLoopback, parseAddress } from '../../raft/transport/address.ts';
import { workerNumberOf } from '../../raft/transport/worker-id.ts';
import type { Tracer } from '../api/telemetry/tracing.ts';
import type { NodeConfig } from '../config/config.ts';
import type { Budget } from '../config/resources/budget.ts';
import { readVersion } from '../config/resources/version.ts';
import { ClientGate } from '../server/admission/client-gate.ts';
import { MAX_CLOSING_MS } from '../server/admission/connection-drain.ts';
import { SiblingUsage } from '../server/admission/sibling-usage.ts';
import type { ApiCertificate } from '../server/admission/tls-handshakes.ts';
import { API_OPERATIONS } from '../server/http/data/routes.ts';
import { createHttpApi, type HttpApi } from '../server/http/http-api.ts';
import { LogRateLimiter } from '../telemetry/log-rate-limiter.ts';
import type { NodeLogger } from '../telemetry/logger.ts';
import { admissionMetrics } from '../telemetry/metrics/admission.ts';
import { redisMetrics } from '../telemetry/metrics/redis.ts';
import type { Telemetry } from '../telemetry/telemetry.ts';
import { logTransportEvent } from '../telemetry/transport-log.ts';
import type { ClusterNode } from './cluster-node.ts';
import type { Lifecycle } from './lifecycle.ts';
import { systemClock, systemRandom } from './system-ports.ts';
import { type Port, SharedPorts } from './workers/shared-ports.ts';
import type { SupervisorLink } from './workers/supervisor-link.ts';
import { readinessOfNode } from './workers/worker-services.ts';

/** Beyond this queue, the kernel drops connection attempts, and clients repeat them only after 1, 3, 7 and 15 s. */
const LISTEN_BACKLOG = 4_096;

export function listenPeers(
  config: NodeConfig,
  { handshakes, unknownPeers, rpcQueueBytes }: Budget,
  log: NodeLogger,
  options: Pick<
    TcpTransportOptions,
    'clock' | 'incarnation' | 'clusterId' | 'admit' | 'tls' | 'ownAddresses' | 'onDuplicate'
  >,
): ReturnType<typeof openTcpTransport> {
  const limiter = new LogRateLimiter(() => systemClock.monotonicMs());
  return openTcpTransport({
    ...options,
    self: config.id,
    listen: addressOf(config.listen.peer),
    limits: { handshakes, unknownPeers, queue: { ...DEFAULT_LIMITS.queue, rpcBytes: rpcQueueBytes } },
    random: systemRandom,
    onEvent: (event) => {
      if (limiter.allow(event)) logTransportEvent(log, event);
    },
  });
}

interface ClientListenerOptions {
  readonly config: NodeConfig;
  readonly budget: Budget;
  readonly node: ClusterNode;
  readonly telemetry: Telemetry;
  readonly tracer: Tracer | undefined;
  readonly log: NodeLogger;
  readonly certificate: ApiCertificate | undefined;
  readonly lifecycle: Lifecycle;
  readonly link: SupervisorLink | undefined;
}

export interface ClientListeners {
  /** URLs. */
  readonly http: string;
  readonly redis: string | null;
  readonly gate: ClientGate;
  readonly ports: SharedPorts;
  setCertificate(certificate: ApiCertificate): void;
  /** Turns the node unready for a shutdown. Resolves once no load balancer should send it new connections. */
  leaveService(): Promise<void>;
}

/** Opens the listeners for clients, which `lifecycle` closes. */
export async function listenClients(options: ClientListenerOptions): Promise<ClientListeners> {
  const { config, budget, node, telemetry, tracer, log, certificate, lifecycle, link } = options;
  const { valueBytes, inflightBytes } = config.limits;
  const isSecure = config.tls !== null || config.auth !== null;
  const siblings =
    link && new SiblingUsage(link.assignment.workers, (usage) => void link.channel.call('shareUsage', usage));
  const gate = new ClientGate(
    inflightBytes ?? budget.inflightBytes,
    isSecure,
    () => node.host.maxMessageAgeMs(),
    siblings,
  );
  telemetry.register(admissionMetrics(gate.clients));
  const { requests: metrics } = node.monitor;
  const shared = { kv: node.kv, auth: node.auth, gate, certificate, log, metrics, tracer };
  const apis: Pick<HttpApi, 'close' | 'setCertificate'>[] = [];
  let isClosed = false;
  lifecycle.onStop(() => {
    isClosed = true;
    gate.drain.endClosing();
  });
  lifecycle.onStop((graceful) => Promise.all(apis.map((api) => api.close(graceful ? MAX_CLOSING_MS : 0))));
  const secure = certificate === undefined ? '' : 's';

  const listeners: Port[] = [];
  let redis: string | null = null;
  if (config.listen.redis !== undefined) {
    const { createRedisApi, REDIS_OPERATIONS } = await import('../redis/redis-api.ts');
    for (const operation of REDIS_OPERATIONS) metrics.declare(operation);
    const redisApi = createRedisApi({ ...shared, clock: systemClock, valueBytes, version: readVersion() });
    const address = await resolve(config.listen.redis);
    redis = `redis${secure}://${addressText(address)}`;
    listeners.push(portOf(redisApi.server, address, log));
    apis.push(redisApi);
    node.health.onPoll(redisApi.catchUp);
    telemetry.register(redisMetrics({ ...redisApi.statistics, broadcasts: node.broadcaster.counts }));
  }

  // HTTP opens last: once `/readyz` succeeds, a load balancer sends connections to every port of the node.
  const httpAddress = await resolve(config.listen.http);
  for (const operation of API_OPERATIONS) metrics.declare(operation);
  const cors = config.cors.origins.length > 0 ? { origins: config.cors.origins } : null;
  const httpApi = createHttpApi({
    ...shared,
    admin: node.admin,
    config: { valueBytes, cors, hosts: allowedHosts(config, httpAddress.host) },
    prometheus: telemetry.prometheus,
    ...(link && { worker: workerNumberOf(config.id), readiness: readinessOfNode(link, node) }),
  });
  const http = `http${secure}://${addressText(httpAddress)}`;
  apis.push(httpApi);
  const ports = new SharedPorts([...listeners, portOf(httpApi.server, httpAddress, log)]);
  await ports.set(link?.directive.accepts ?? true);

  const setCertificate = (next: ApiCertificate): void => {
    for (const api of apis) api.setCertificate(next);
  };
  const updateDrain = (): void =>
    gate.drain.update(
      node.service,
      node.service.isClusterStopping ? 0 : config.http.unreadyDelayMs,
      !ports.isListening,
    );
  node.health.onPoll(() => isClosed || updateDrain());
  const leaveService = async (): Promise<void> => {
    node.service.isStopping = true;
    updateDrain();
    if (gate.drain.isClosing) return;
    log.info({ delay_ms: config.http.unreadyDelayMs }, 'waiting for load balancers to notice that the node is unready');
    // A fatal error ends the wait.
    await Promise.race([
      new Promise<void>((done) => gate.drain.onSweep(done)),
      lifecycle.closed.catch(() => undefined),
    ]);
  };
  return { http, redis, gate, ports, setCertificate, leaveService };
}

async function resolve(text: string): Promise<HostPort> {
  const { host, port } = addressOf(text);
  return { host: (await lookup(host)).address, port };
}

const addressText = ({ host, port }: HostPort): string => `${host.includes(':') ? `[${host}]` : host}:${port}`;

function portOf(server: Server, { host, port }: HostPort, log: NodeLogger): Port {
  // An accept error, such as running out of file descriptors, must not crash the node.
  server.on('error', (error) => server.listening && log.warn({ err: error }, 'cannot accept a client connection'));
  return { server, listen: () => once(server.listen(port, host, LISTEN_BACKLOG), 'listening') };
}

/**
 * Returns the names that clients may use for this node, or null for any. A container that is published on the host's
 * loopback address listens on all interfaces, so the advertised address counts too.
 */
export function allowedHosts(
  { http, listen, advertise, tls }: Pick<NodeConfig, 'tls' | 'http' | 'listen' | 'advertise'>,
  boundAddress: string,
): string[] | null {
  const isLocal = isLoopback(boundAddress) || isLoopback(addressOf(advertise.http).host);
  // Under TLS a rebound name fails the browser's check of the certificate.
  const byDefault = isLocal && tls === null;
  if (http.allowedHosts.includes('*') || (!byDefault && http.allowedHosts.length === 0)) return null;
  return [...http.allowedHosts, ...[listen.http, advertise.http, advertise.peer].map((own) => addressOf(own).host)];
}

/** Parses an address from the validated configuration. */
function addressOf(text: string): HostPort {
  const address = parseAddress(text);
  if (address === null) throw new Error(`invariant: ${text} is not host:port`);
  return address;
}
