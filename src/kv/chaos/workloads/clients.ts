/** Creates the clients with which the harness runs a workload. */

import type { SeededRandom } from '../../../seeded-random.ts';
import { type HttpRequest, type HttpResponse, QuorateClient } from '../../client/index.ts';
import { accessOf } from '../support/raw-http.ts';
import { sleep } from '../support/sleep.ts';
import { traceRequest } from '../support/tracing.ts';
import type { NamedClient, WorkloadContext } from './workload.ts';

/** Where the endpoint ends in the URL of a request or a probe. */
const API_PATH = /\/(v1\/|livez|readyz)/;
const TIMEOUT_MS = 10_000;
/** Shorter, since a pinned client cannot fail over. */
const PINNED_TIMEOUT_MS = 3_000;
/** The chance that a chunk of a watch is lost together with its connection. That happens every few seconds. */
const STREAM_BREAK_PROBABILITY = 0.03;
/** A lagging watcher reads for a moment, and then resumes from before the failovers and moves of its silence. */
const LAG_MS = { reading: 500, silent: 6_000 } as const;
const LAGGING_CLIENT = 2;

/** Makes a client lose the connection of each watch now and then, so that the watch has to resume even without a fault. */
async function* breaking(
  stream: AsyncIterable<Uint8Array>,
  isLagging: boolean,
  { now, signal }: WorkloadContext,
  random: SeededRandom,
): AsyncIterable<Uint8Array> {
  let endMs: number | undefined;
  for await (const chunk of stream) {
    endMs ??= now() + LAG_MS.reading;
    if (isLagging ? now() > endMs : random.chance(STREAM_BREAK_PROBABILITY)) {
      if (isLagging) await sleep(LAG_MS.silent, signal);
      throw new Error('the harness broke the connection');
    }
    yield chunk;
  }
}

/**
 * Every second client is pinned: it uses only one node, even if that is partitioned, which exposes stale responses from
 * deposed leaders. The first client is not, because it makes the final reads.
 */
export const isPinned = (index: number): boolean => index % 2 === 1;

export function createClient(context: WorkloadContext, index: number): NamedClient {
  const name = `${context.name}${index + 1}`;
  const random = context.random.fork(`${name} connections`);
  const endpoints = random.shuffle(context.endpoints);
  const { token } = accessOf(endpoints[0]!);
  const send = async (request: HttpRequest): Promise<HttpResponse> => {
    const chosen = request.url.slice(0, request.url.search(API_PATH));
    // A pinned client would do nothing while its host is vacant, so it uses the oldest node meanwhile.
    const current = context.currentEndpoints();
    const endpoint = isPinned(index) && !current.includes(chosen) ? current[0]! : chosen;
    const url = endpoint + request.url.slice(chosen.length);
    const response = await traceRequest(name, context.nodeAt(endpoint), () => context.send({ ...request, url }));
    if (!response.stream || isPinned(index)) return response;
    return { ...response, stream: breaking(response.stream, index === LAGGING_CLIENT, context, random) };
  };
  const options = isPinned(index)
    ? { endpoints: endpoints.slice(0, 1), direct: false, timeoutMs: PINNED_TIMEOUT_MS }
    : { endpoints, timeoutMs: TIMEOUT_MS };
  return Object.assign(new QuorateClient({ send, token, ...options }), { name, index });
}
