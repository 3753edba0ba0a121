/** Sends one attempt to the best node, and updates the leader directory and the session from its response. */
import type { RoutingView } from '../../api/index.js';
import type { HttpSend } from '../transport/http-send.js';
import type { Attempt, AttemptPlan, Call } from './call.js';
import type { LeaderDirectory } from './leader-directory.js';
import type { Session } from './session.js';

/** The server times out this much earlier than the client, so that its more informative error arrives. */
const RESPONSE_MARGIN_MS = 250;
const SERVER_TIMEOUT_MS_MAX = 60_000;
const REFRESH_TIMEOUT_MS = 3_000;

function targetOf(call: Call, nominalMs: number): string {
  const serverMs = Math.min(SERVER_TIMEOUT_MS_MAX, Math.max(nominalMs - RESPONSE_MARGIN_MS, nominalMs / 2));
  const timeout = call.sendTimeout === false ? [] : [`timeout=${Math.max(1, Math.round(serverMs))}ms`];
  return `${call.path}?${[...(call.query ?? []), ...timeout].join('&')}`;
}

export class Dispatcher {
  readonly #send: HttpSend;
  readonly #directory: LeaderDirectory;
  readonly #session: Session;
  readonly #viewPath: string;
  #refreshing: Promise<void> | null = null;

  constructor(send: HttpSend, directory: LeaderDirectory, session: Session, hasToken: boolean) {
    // Application tokens may not read the cluster status.
    this.#viewPath = hasToken ? '/v1/routing' : '/v1/cluster';
    this.#send = send;
    this.#directory = directory;
    this.#session = session;
  }

  /** Never rejects. */
  async attempt(call: Call, { avoid, nominalMs, timeoutMs, connectMs, signal, trace }: AttemptPlan): Promise<Attempt> {
    const { method, body, stream, slot = null } = call;
    const headers: Record<string, string> = { ...call.headers, ...trace?.headers };
    const directory = this.#directory;
    const base = directory.pick(slot, avoid);
    const url = base + targetOf(call, nominalMs);
    try {
      const response = await this.#send({ method, url, headers, body, stream, timeoutMs, connectMs, signal });
      const { 'x-quorate-epoch': epoch = '', 'x-quorate-shard': shard, 'x-quorate-session': token } = response.headers;
      directory.recordResponse(base, /^\d{1,15}$/.test(epoch) ? Number(epoch) : null);
      if (shard !== undefined && slot !== null) directory.setOwner(slot, shard);
      if (response.status === 421 || response.status >= 503) directory.recordFailure(base, slot, false);
      if (token !== undefined) this.#session.observe(token, headers['X-Quorate-Session']);
      return { kind: 'response', base, response };
    } catch (error) {
      if (!signal?.aborted) directory.recordFailure(base, slot, true);
      return { kind: 'failure', base, error };
    } finally {
      if (!signal?.aborted) void this.refresh();
    }
  }

  /** Fetches the cluster view if that is due. Returns the fetch in flight, if any, which never rejects. */
  refresh(): Promise<void> | null {
    if (this.#refreshing === null && this.#directory.takeRefresh()) {
      this.#refreshing = this.#fetchView().finally(() => {
        this.#refreshing = null;
      });
    }
    return this.#refreshing;
  }

  async #fetchView(): Promise<void> {
    const base = this.#directory.pick(null, null);
    try {
      const url = base + this.#viewPath;
      const response = await this.#send({ method: 'GET', url, headers: {}, timeoutMs: REFRESH_TIMEOUT_MS });
      if (response.status === 200) this.#directory.update(JSON.parse(response.body.toString()) as RoutingView);
    } catch {
      // A failure only costs extra hops, so it is not reported.
      this.#directory.recordFailure(base, null, true);
    }
  }
}
