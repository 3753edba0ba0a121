/**
 * Sends single HTTP requests, as an application without Quorate's client would. The client's retries and its choice of
 * node could hide a wrong response.
 */
import { Agent } from 'node:http';
import { OutcomeUnknown, type Problem, QuorateError } from '../../client/index.ts';
import { codeOf, jsonOf, NoResponseError, type RawResponse, rawRequest } from '../support/raw-http.ts';
import { traceRequest } from '../support/tracing.ts';
import type { WorkloadContext } from './workload.ts';

export const SERVER_TIMEOUT_MS = 3_000;
/** Longer than the server's timeout together with the `wait` of a lock, so that a running node always responds. */
const REQUEST_TIMEOUT_MS = 6_000;
/** A client that sent the next request at once after a failure would fill the history during an outage. */
export const BACKOFF_MS = 300;

/** The name of the client that sends the requests of the aimed faults, which exist only on a local cluster. */
export const AIMED = 'aimed';
/** An aimed fault needs open connections to a node that it has paused, so other clients must not take them. */
const aimedAgent = new Agent({ keepAlive: true });

export interface PlainRequest {
  readonly method: 'GET' | 'PUT' | 'POST' | 'DELETE';
  readonly path: string;
  readonly query?: Readonly<Record<string, string>>;
  /** Sent as it is if it is a string, and otherwise as JSON. */
  readonly body?: string | object;
  readonly idempotencyKey?: string;
  /** Error codes that are returned as a response instead of being thrown. */
  readonly expected?: readonly string[];
}

export const pathOf = (collection: 'kv' | 'locks', key: string): string =>
  `/v1/${collection}/${encodeURIComponent(key)}`;

/**
 * @param client the sender's name in the history
 * @throws OutcomeUnknown if the request may have taken effect, and QuorateError if it has not
 */
export async function sendPlain(
  { nodeAt }: Pick<WorkloadContext, 'nodeAt'>,
  client: string,
  endpoint: string,
  { method, path, query, body, idempotencyKey, expected = [] }: PlainRequest,
): Promise<RawResponse> {
  const target = `${path}?${new URLSearchParams({ timeout: `${SERVER_TIMEOUT_MS}ms`, ...query })}`;
  const response = await traceRequest(client, nodeAt(endpoint), () =>
    rawRequest(endpoint, target, {
      method,
      headers: idempotencyKey === undefined ? {} : { 'Idempotency-Key': idempotencyKey },
      ...(body !== undefined && { body: typeof body === 'string' ? body : JSON.stringify(body) }),
      timeoutMs: REQUEST_TIMEOUT_MS,
      agent: client === AIMED ? aimedAgent : undefined,
    }),
  ).catch((error: unknown) => {
    if (!(error instanceof NoResponseError)) throw error;
    if (error.sent) throw new OutcomeUnknown(error.message, null);
    throw new QuorateError({ code: 'unavailable', status: 0, detail: error.message });
  });
  const code = codeOf(response);
  if (response.status < 300 || (code !== null && expected.includes(code))) return response;
  // An error without a code comes from a proxy, which may have forwarded the request.
  if (code === null || code === 'outcome_unknown') throw new OutcomeUnknown(`status ${response.status}`, null);
  throw new QuorateError(jsonOf<Problem>(response));
}
