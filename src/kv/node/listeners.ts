/** Opens a node's two network listeners: the peer transport and the HTTP API. */

import { lookup } from 'node:dns/promises';
import type { AddressInfo } from 'node:net';
import { DEFAULT_LIMITS, openTcpTransport, type TcpTransportOptions } from '../../raft/index.js';
import { isLoopback, parseAddress } from '../../raft/transport/address.js';
import type { Tracer } from '../api/tracing.js';
import type { NodeConfig } from '../config/config.js';
import type { Budget } from '../config/resources/budget.js';
import { API_OPERATIONS } from '../server/http/data/routes.js';
import { createHttpApi, type HttpApi } from '../server/http/http-api.js';
import type { ApiCertificate } from '../server/http/server/https-server.js';
import { LogRateLimiter } from '../telemetry/log-rate-limiter.js';
import type { NodeLogger } from '../telemetry/logger.js';
import type { Telemetry } from '../telemetry/telemetry.js';
import { logTransportEvent } from '../telemetry/transport-log.js';
import type { ClusterNode } from './cluster-node.js';
import { systemClock, systemRandom } from './system-ports.js';

/** Beyond this queue, the kernel drops connection attempts, and clients repeat them only after 1, 3, 7 and 15 s. */
const LISTEN_BACKLOG = 4_096;

export function listenPeers(
  config: NodeConfig,
  { handshakes, unknownPeers, rpcQueueBytes }: Budget,
  log: NodeLogger,
  identity: Pick<TcpTransportOptions, 'incarnation' | 'clusterId' | 'admit' | 'tls'>,
): ReturnType<typeof openTcpTransport> {
  const limiter = new LogRateLimiter(() => systemClock.monotonicMs());
  return openTcpTransport({
    ...identity,
    self: config.id,
    listen: addressOf(config.listen.peer),
    limits: { handshakes, unknownPeers, queue: { ...DEFAULT_LIMITS.queue, rpcBytes: rpcQueueBytes } },
    clock: systemClock,
    random: systemRandom,
    onEvent: (event) => {
      if (limiter.allow(event)) logTransportEvent(log, event);
    },
  });
}

export async function listenHttp(
  config: NodeConfig,
  budget: Budget,
  node: ClusterNode,
  telemetry: Telemetry,
  tracer: Tracer | undefined,
  log: NodeLogger,
  certificate: ApiCertificate | undefined,
): Promise<HttpApi & { url: string }> {
  const { host, port } = addressOf(config.listen.http);
  const { address } = await lookup(host);
  for (const operation of API_OPERATIONS) node.monitor.requests.declare(operation);
  const api = createHttpApi({
    kv: node.kv,
    admin: node.admin,
    auth: node.auth,
    config: {
      valueBytes: config.limits.valueBytes,
      inflightBytes: config.limits.inflightBytes ?? budget.inflightBytes,
      cors: config.cors.origins.length > 0 ? { origins: config.cors.origins } : null,
      hosts: allowedHosts(config, address),
      secure: config.tls !== null || config.auth !== null,
    },
    certificate,
    log,
    metrics: node.monitor.requests,
    tracer,
    prometheus: telemetry.prometheus,
  });
  await new Promise<void>((resolve, reject) => {
    api.server.once('error', reject);
    api.server.listen(port, address, LISTEN_BACKLOG, () => {
      api.server.off('error', reject);
      // An accept error, such as running out of file descriptors, must not crash the node.
      api.server.on('error', (error) => log.warn({ err: error }, 'cannot accept a client connection'));
      resolve();
    });
  });
  const bound = api.server.address() as AddressInfo;
  const name = bound.family === 'IPv6' ? `[${bound.address}]` : bound.address;
  return { ...api, url: `${certificate === undefined ? 'http' : 'https'}://${name}:${bound.port}` };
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
function addressOf(text: string): { host: string; port: number } {
  const address = parseAddress(text);
  if (address === null) throw new Error(`invariant: ${text} is not host:port`);
  return address;
}
