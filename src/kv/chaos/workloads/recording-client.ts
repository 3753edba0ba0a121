/** Wraps QuorateClient and records each operation and its outcome in a history. */
import { type HttpRequest, type HttpResponse, QuorateClient } from '../../client/index.js';
import type { Condition } from '../checker/history.js';
import type { SimRandom } from '../support/random.js';
import { accessOf } from '../support/raw-http.js';
import { traceRequest } from '../support/tracing.js';
import { type Attempt, Recorder } from './recorder.js';
import type { WorkloadContext } from './workload.js';

const TIMEOUT_MS = 10_000;
/** Shorter, since a pinned client cannot fail over. */
const PINNED_TIMEOUT_MS = 3_000;
/** The chance that a chunk of a watch is lost together with its connection. That happens every few seconds. */
const STREAM_BREAK_PROBABILITY = 0.03;

export interface WriteOptions {
  readonly ifMatch?: string;
  readonly ifNoneMatch?: '*';
  readonly idempotencyKey?: string | false;
}

export interface ClientTraits {
  /** Uses only one node, even if that is partitioned. This exposes stale responses from deposed leaders. */
  readonly isPinned: boolean;
  /** Loses the connection of each watch now and then, so that the watch has to resume even without a fault. */
  readonly breaksStreams: boolean;
}

async function* breaking(stream: AsyncIterable<Uint8Array>, random: SimRandom): AsyncIterable<Uint8Array> {
  for await (const chunk of stream) {
    if (random.chance(STREAM_BREAK_PROBABILITY)) throw new Error('the harness broke the connection');
    yield chunk;
  }
}

export class RecordingClient extends Recorder {
  /** The client itself, whose calls are not recorded. */
  readonly plain: QuorateClient;

  constructor(name: string, context: WorkloadContext, { isPinned, breaksStreams }: ClientTraits) {
    super(name, context);
    const random = context.random.fork(`${name} connections`);
    const endpoints = random.shuffle(context.endpoints);
    const { token } = accessOf(endpoints[0]!);
    const send = async (request: HttpRequest): Promise<HttpResponse> => {
      const chosen = request.url.slice(0, request.url.indexOf('/v1/'));
      // A pinned client would do nothing while its host is vacant, so it uses the oldest node meanwhile.
      const current = context.currentEndpoints();
      const endpoint = isPinned && !current.includes(chosen) ? current[0]! : chosen;
      const url = endpoint + request.url.slice(chosen.length);
      const response = await traceRequest(name, context.nodeAt(endpoint), () => context.send({ ...request, url }));
      return breaksStreams && response.stream ? { ...response, stream: breaking(response.stream, random) } : response;
    };
    this.plain = isPinned
      ? new QuorateClient({
          send,
          token,
          endpoints: endpoints.slice(0, 1),
          direct: false,
          timeoutMs: PINNED_TIMEOUT_MS,
        })
      : new QuorateClient({ send, token, endpoints, timeoutMs: TIMEOUT_MS });
  }

  close(): void {
    this.plain.close();
  }

  get(key: string): Promise<Attempt> {
    return this.recorded({ kind: 'get', key }, () =>
      this.attempt(async () => {
        const found = await this.plain.get(key);
        if (found === null) return { kind: 'missing' };
        const { revision, version } = found;
        return { kind: 'found', value: String(found.value), revision: Number(revision), version };
      }),
    );
  }

  put(key: string, value: string, guard: WriteOptions = {}): Promise<Attempt> {
    const condition = conditionOf(guard);
    return this.recorded({ kind: 'put', key, value, condition, ...idempotency(guard) }, () =>
      this.write(key, value, guard),
    );
  }

  delete(key: string, guard: WriteOptions = {}): Promise<Attempt> {
    return this.recorded({ kind: 'delete', key, condition: conditionOf(guard) }, () =>
      this.attempt(async () => {
        const deleted = await this.plain.delete(key, guard);
        return deleted === null ? { kind: 'missing' } : { kind: 'deleted', revision: Number(deleted.revision) };
      }),
    );
  }

  /** Not recorded; for use inside a compound operation. */
  write(key: string, value: string, guard: WriteOptions = {}): Promise<Attempt> {
    return this.attempt(async () => {
      const { revision, version, created } = await this.plain.put(key, value, guard);
      return { kind: 'stored', revision: Number(revision), version, created };
    });
  }
}

function conditionOf({ ifMatch, ifNoneMatch }: WriteOptions): Condition {
  if (ifMatch === '*') return { kind: 'exists' };
  if (ifMatch !== undefined) return { kind: 'revision', revision: Number(ifMatch) };
  return ifNoneMatch === undefined ? { kind: 'none' } : { kind: 'absent' };
}

const idempotency = ({ idempotencyKey }: WriteOptions): { idempotencyKey?: string } =>
  typeof idempotencyKey === 'string' ? { idempotencyKey } : {};
