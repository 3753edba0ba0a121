/** Serves a node's data and admin routes without sockets or Express. */
import { ok } from '../../src/kv/api/result.ts';
import type { ClusterNode } from '../../src/kv/node/index.ts';
import { createEndpoints, type Endpoint } from '../../src/kv/server/http/admin/endpoints.ts';
import { resourceOf } from '../../src/kv/server/http/data/dispatch.ts';
import { parseJson } from '../../src/kv/server/http/server/json-input.ts';
import { parseQuery, pathEnd } from '../../src/kv/server/http/server/query.ts';
import { checkCluster } from '../../src/kv/server/http/server/request-headers.ts';
import {
  type HttpResponse,
  noSuchPath,
  problemResponse,
  rejectionResponse,
} from '../../src/kv/server/http/server/response.ts';
import { type Exchange, type ExchangeResponse, exchangeResponse, handleApi } from './http-exchange.ts';
import { ROOT_TOKEN } from './sim-auth.ts';

/** A request without an `Authorization` header has the root token, so that any client runs on a secure cluster. */
export async function serveRequest(node: ClusterNode, request: Exchange): Promise<ExchangeResponse> {
  const misdirected = checkCluster(request.headers['X-Quorate-Cluster'], node.kv.clusterId());
  const response = misdirected
    ? exchangeResponse(request.method, problemResponse(misdirected, node.kv.epoch()))
    : await serveRoute(node, request);
  const clusterId = node.kv.clusterId();
  if (clusterId !== null) response.headers['x-quorate-cluster'] = clusterId;
  return response;
}

async function serveRoute(node: ClusterNode, request: Exchange): Promise<ExchangeResponse> {
  const { method, url, headers } = request;
  const authorization = headers['Authorization'] ?? `Bearer ${ROOT_TOKEN}`;
  const found = node.auth.authenticate(authorization, { address: 'client', method, target: url });
  const exchange = { isClientGone: () => false, ...request, caller: found instanceof Promise ? await found : found };
  return resourceOf(url) ? handleApi(node.kv, exchange) : exchangeResponse(method, await serveAdmin(node, exchange));
}

const routesByNode = new WeakMap<ClusterNode, (readonly [RegExp, Endpoint])[]>();

function routesOf(node: ClusterNode) {
  const patternOf = ({ method, path }: Endpoint) =>
    new RegExp(`^${method} ${path.replace(/\{(\w+)\}/g, '(?<$1>[^/]+)')}$`);
  if (!routesByNode.has(node)) {
    const endpoints = createEndpoints(node.admin, () => node.kv.epoch());
    routesByNode.set(
      node,
      endpoints.map((endpoint) => [patternOf(endpoint), endpoint]),
    );
  }
  return routesByNode.get(node)!;
}

async function serveAdmin(node: ClusterNode, exchange: Required<Exchange>): Promise<HttpResponse> {
  const { method, url, body, caller, isClientGone } = exchange;
  for (const [pattern, endpoint] of routesOf(node)) {
    const match = pattern.exec(`${method} ${url.slice(0, pathEnd(url))}`);
    if (match === null) continue;
    const query = parseQuery(url, pathEnd(url), endpoint.queryNames ?? null);
    if (!query.ok) return rejectionResponse(query, node.kv.epoch());
    const input = endpoint.upload ? ok(body) : parseJson(body);
    if (!input.ok) return rejectionResponse(input, node.kv.epoch());
    const params = Object.entries(match.groups ?? {}).map(([name, text]) => [name, decodeURIComponent(text)]);
    return endpoint.handle(
      { params: Object.fromEntries(params), query: query.value, body: input.value },
      caller,
      isClientGone,
    );
  }
  return noSuchPath(url, node.kv.epoch());
}
