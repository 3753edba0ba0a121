/** Sends one attempt to the best node, and updates the leader directory and the session from its response. */
import type { RoutingView } from '../../api/index.ts';
import { childController, ignore, sleep } from '../abort.ts';
import type { ClientClock } from '../system-ports.ts';
import { type HttpSend, TlsFailure } from '../transport/http-send.ts';
import { classifyAttempt, isFromNode, isOutsideCluster } from './attempt-outcome.ts';
import type { Attempt, AttemptPlan, Call } from './call.ts';
import type { ClusterIdentity } from './cluster-identity.ts';
import type { Credentials } from './credentials.ts';
import { type LeaderDirectory, SILENCE_MS } from './leader-directory.ts';
import type { NodeProbes } from './node-probes.ts';
import type { Session } from './session.ts';

/** The server times out this much earlier than the client, so that its more informative error arrives. */
const RESPONSE_MARGIN_MS = 250;
const MAX_SERVER_TIMEOUT_MS = 60_000;
const REFRESH_TIMEOUT_MS = 3_000;
/** If a read that any node can serve takes longer than this, the client checks whether its node is frozen. */
const SLOW_READ_MS = 200;
/** During a longer wait, the client probes the node that holds the request. */
const MAX_UNMONITORED_WAIT_MS = 10_000;

function targetOf(call: Call, nominalMs: number): string {
  const serverMs = Math.min(MAX_SERVER_TIMEOUT_MS, Math.max(nominalMs - RESPONSE_MARGIN_MS, nominalMs / 2));
  const timeout = call.sendTimeout === false ? [] : [`timeout=${Math.max(1, Math.round(serverMs))}ms`];
  return `${call.path}?${[...(call.query ?? []), ...timeout].join('&')}`;
}

/** `needsWitnesses` applies from this age of the client on, which saves short-lived programs a request. */
const SHORT_LIVED_MS = 1_000;
const NODE_LIST_INTERVAL_MS = 5_000;

interface DispatcherOptions {
  readonly send: HttpSend;
  readonly clock: ClientClock;
  readonly directory: LeaderDirectory;
  readonly identity: ClusterIdentity;
  readonly probes: NodeProbes;
  readonly session: Session;
  readonly credentials: Credentials;
  /**
   * Fetch the node list even without direct routing. If another cluster takes over the only endpoint, probing the other
   * nodes shows whether the original cluster still exists.
   */
  readonly needsWitnesses: boolean;
  /** Keep the node list current, so that the client can fall back to other nodes when its endpoints are gone. */
  readonly fallback: boolean;
  readonly closed: AbortSignal;
}

export class Dispatcher {
  readonly #options: DispatcherOptions;
  readonly #createdMs: number;
  #refreshing: Promise<void> | null = null;
  #isTrackingNodes = false;

  constructor(options: DispatcherOptions) {
    this.#options = options;
    this.#createdMs = options.clock.monotonicMs();
  }

  /** Sends one attempt of the call. Never rejects: a failure is part of the result. */
  async attempt(call: Call, plan: AttemptPlan): Promise<Attempt> {
    const { clock, directory, identity, needsWitnesses, fallback } = this.#options;
    const target = targetOf(call, plan.nominalMs);
    const mayMove =
      call.safety === 'read' && call.slot === undefined && !call.waitMs && plan.avoid === null && directory.size > 1;
    const attempt = await (mayMove
      ? this.#exchangeUnlessFrozen(call, target, plan)
      : (call.waitMs ?? 0) > MAX_UNMONITORED_WAIT_MS
        ? this.#exchangeMonitored(call, target, plan)
        : this.#exchange(call, target, plan));
    if (needsWitnesses && (call.stream || clock.monotonicMs() - this.#createdMs > SHORT_LIVED_MS))
      directory.requireMap();
    // A client whose endpoints have never worked reports that, instead of hiding it by using other nodes.
    if (fallback && !this.#isTrackingNodes && identity.id !== null && classifyAttempt(attempt) === null)
      this.#trackNodes().catch(ignore);
    void this.refresh();
    identity.checkSuspects();
    if (this.#isTrackingNodes) identity.checkFallbacks();
    return attempt;
  }

  /**
   * Fetches the node list at intervals, and rejects when the client is closed. Responses alone would not do: a watch or
   * a daily backup may send no request while every known node is replaced.
   */
  async #trackNodes(): Promise<never> {
    const { clock, directory, identity, closed } = this.#options;
    this.#isTrackingNodes = true;
    for (let delayMs = SHORT_LIVED_MS; ; delayMs = NODE_LIST_INTERVAL_MS) {
      await sleep(clock, delayMs, closed);
      directory.requireMap();
      directory.expireMap();
      await this.refresh();
      identity.checkSuspects();
      identity.checkFallbacks();
    }
  }

  /**
   * Ends the attempt early if its node is frozen. A request without a key, such as a list, can go to any node. It would
   * otherwise wait for a whole attempt at a node that no shard needs. A slow node that responds to a probe keeps the request.
   */
  async #exchangeUnlessFrozen(call: Call, target: string, plan: AttemptPlan): Promise<Attempt> {
    const { clock, directory, probes } = this.#options;
    const base = directory.pick(null, null);
    const stop = childController(plan.signal);
    let isPending = true;
    const timer = clock.after(SLOW_READ_MS, async () => {
      if ((await probes.isFrozen(base)) && isPending) stop.abort(new Error('the node does not respond'));
    });
    const attempt = await this.#exchange(call, target, { ...plan, base, signal: stop.signal });
    isPending = false;
    timer.cancel();
    // This unsubscribes from the caller's signal, which an open stream still needs.
    if (attempt.kind !== 'response' || attempt.response.stream === undefined) stop.abort();
    return attempt;
  }

  async #exchangeMonitored(call: Call, target: string, plan: AttemptPlan): Promise<Attempt> {
    const { directory, probes } = this.#options;
    const base = plan.base ?? directory.pick(call.slot ?? null, plan.avoid);
    const stop = childController(plan.signal);
    const endMonitoring = probes.monitor(base, () => {
      directory.recordFailure(base, call.slot ?? null, 'suspect');
      stop.abort(new Error('the node does not respond'));
    });
    const attempt = await this.#exchange(call, target, { ...plan, base, signal: stop.signal });
    endMonitoring();
    stop.abort(null);
    return attempt;
  }

  async #exchange(call: Call, target: string, plan: Omit<AttemptPlan, 'nominalMs'>): Promise<Attempt> {
    const { send, clock, credentials, directory, identity, session } = this.#options;
    const { avoid, cluster, authorization, connectMs, signal, trace } = plan;
    const { method, body, stream, slot = null, waitMs = 0 } = call;
    const [timeoutMs, longPoll] = [plan.timeoutMs + waitMs, waitMs > 0];
    const headers: Record<string, string> = { ...call.headers, ...trace?.headers };
    if (authorization !== undefined) headers['Authorization'] = authorization;
    if (cluster !== null) headers['X-Quorate-Cluster'] = cluster;
    const base = plan.base ?? directory.pick(slot, avoid);
    const sentMs = clock.monotonicMs();
    try {
      const url = base + target;
      const worker = directory.workerAt(base, slot);
      const response = await send({
        method,
        url,
        headers,
        body,
        stream,
        longPoll,
        worker,
        timeoutMs,
        connectMs,
        signal,
      });
      const { status, headers: received } = response;
      const { 'x-quorate-epoch': epoch = '', 'x-quorate-shard': shard, 'x-quorate-session': sessionToken } = received;
      const responder = received['x-quorate-cluster'];
      if (responder !== undefined && !identity.observe(responder)) {
        directory.recordFailure(base, slot, 'suspect');
        directory.recordOtherCluster(base);
        identity.survey();
        return { kind: 'misdirected', base, status, cluster: responder };
      }
      if (isOutsideCluster(response)) directory.recordFailure(base, slot, 'suspect');
      else if (isFromNode(response)) {
        if (status < 500 && status !== 401) credentials.recordAcceptance();
        directory.recordResponse(base, /^\d{1,15}$/.test(epoch) ? Number(epoch) : null);
        if (shard !== undefined && slot !== null) directory.setOwner(slot, shard);
        if (status === 421 || status >= 503) directory.recordFailure(base, slot, 'declined');
        if (sessionToken !== undefined) session.observe(sessionToken, headers['X-Quorate-Session']);
      } else directory.recordFailure(base, slot, 'unreachable');
      return { kind: 'response', base, response };
    } catch (error) {
      const wasSilent = clock.monotonicMs() - sentMs >= SILENCE_MS && !(error instanceof TlsFailure);
      // The wait of a long poll is expected, so only the time after it counts as the node being unresponsive.
      if (signal?.aborted) directory.recordAbort(base, slot, Math.min(sentMs + waitMs, clock.monotonicMs()));
      else directory.recordFailure(base, slot, wasSilent ? 'suspect' : 'unreachable');
      return { kind: 'failure', base, error };
    }
  }

  /** Fetches the cluster view if that is due. Returns the fetch in flight, if any, which never rejects. */
  refresh(): Promise<void> | null {
    if (this.#refreshing === null && this.#options.directory.takeRefresh()) {
      this.#refreshing = this.#fetchView().finally(() => {
        this.#refreshing = null;
      });
    }
    return this.#refreshing;
  }

  /** A failure only costs extra hops, so it is not reported. */
  async #fetchView(): Promise<void> {
    const { credentials, directory, identity } = this.#options;
    const { token } = credentials;
    // Application tokens may not read the cluster status.
    const path = token === undefined ? '/v1/cluster' : '/v1/routing';
    const timeoutMs = REFRESH_TIMEOUT_MS;
    const authorization = credentials.authorization();
    const plan = {
      avoid: null,
      cluster: identity.id,
      authorization,
      timeoutMs,
      connectMs: timeoutMs,
      trace: undefined,
    };
    const attempt = await this.#exchange({ method: 'GET', path, safety: 'read' }, path, plan);
    if (attempt.kind !== 'response') return;
    // A client that makes no calls for hours must still keep its list of nodes current after a rotation.
    if (attempt.response.status === 401) credentials.recover(token);
    if (classifyAttempt(attempt) !== null) return;
    try {
      directory.update(JSON.parse(attempt.response.body.toString()) as RoutingView);
    } catch {
      directory.recordFailure(attempt.base, null, 'unreachable');
    }
  }
}
