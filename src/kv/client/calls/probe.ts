/** Sends a request to a node's health endpoint. A probe carries no access token, because the address may not be trusted. */
import type { HttpRequest, HttpResponse, HttpSend } from '../transport/http-send.ts';

/** Resolves to null if there is no response. */
export function probe(
  send: HttpSend,
  clusterId: string | null,
  request: Pick<HttpRequest, 'url' | 'timeoutMs' | 'signal'>,
): Promise<HttpResponse | null> {
  // With this header, a node of another cluster closes the connection. Behind a load balancer, the next probe can then
  // reach a different node.
  const headers: Record<string, string> = clusterId === null ? {} : { 'X-Quorate-Cluster': clusterId };
  return send({ method: 'GET', headers, ...request }).catch(() => null);
}
