/**
 * Decides which cluster the client's requests are meant for. An address is no identity, because a node of another
 * cluster can take it over. See docs/design/routing.md.
 */
import { ignore, sleep } from '../abort.ts';
import type { ClientClock } from '../system-ports.ts';
import type { HttpSend } from '../transport/http-send.ts';
import type { LeaderDirectory } from './leader-directory.ts';
import { probe } from './probe.ts';

const PROBE_TIMEOUT_MS = 2_000;
/** Once half of the endpoints have responded, a new client waits at most this long for the others. */
const STRAGGLER_MS = 500;
/**
 * The cluster counts as replaced after this many rounds of probes in which every address names the other one. One round
 * is not enough, because a load balancer can have nodes of both clusters behind it.
 */
const UNANIMOUS_ROUNDS = 10;
/** If some addresses do not respond, the cluster has this long to reappear at one of them. */
const ABSENCE_MS = 5_000;
const ROUND_GAP_MS = 100;
const SURVEY_GAP_MS = 500;

interface IdentityOptions {
  readonly send: HttpSend;
  readonly clock: ClientClock;
  readonly directory: LeaderDirectory;
  readonly endpoints: readonly string[];
  readonly closed: AbortSignal;
  readonly clusterId: string | undefined;
  /** Whether to move to a cluster that has replaced this one. */
  readonly follow: boolean;
  /** Discards the state that belongs to the former cluster. */
  readonly onMove: () => void;
}

/** Returns the id that more than half of `total` addresses have named. */
const majorityOf = (ids: readonly (string | undefined)[], total: number): string | undefined =>
  ids.find((id) => id !== undefined && 2 * ids.filter((each) => each === id).length > total);

export class ClusterIdentity {
  readonly #options: IdentityOptions;
  #id: string | null;
  #tenure = new AbortController();
  #isReplaced = false;
  /** True if the cluster was chosen although most endpoints did not respond. They can still overrule the choice. */
  #isProvisional = false;
  /** Counts the responses of this cluster, each of which shows that it still exists. */
  #responses = 0;
  #fallbackProbes = 0;
  #discovery: Promise<string | null> | null = null;
  #nextSurveyMs = Number.NEGATIVE_INFINITY;

  constructor(options: IdentityOptions) {
    this.#options = options;
    this.#id = options.clusterId ?? null;
  }

  /** Null until a node has responded. */
  get id(): string | null {
    return this.#id;
  }

  /** Aborts when the client moves from its present cluster to another. */
  get moved(): AbortSignal {
    return this.#tenure.signal;
  }

  /** True if another cluster has taken over the endpoints, and the client may not follow. */
  get isReplaced(): boolean {
    return this.#isReplaced;
  }

  /** True if the endpoints must be compared before a request is sent. */
  get needsDiscovery(): boolean {
    return this.#id === null && this.#options.endpoints.length > 1;
  }

  /** True while `checkFallbacks` may still find a node. */
  get isCheckingFallbacks(): boolean {
    return this.#fallbackProbes > 0;
  }

  /** Records the cluster that a response has named. Returns false if it is another one than the client's. */
  observe(id: string): boolean {
    this.#id ??= id;
    if (id !== this.#id) return false;
    this.#responses++;
    this.#isReplaced = false;
    return true;
  }

  /**
   * Adopts the cluster of most endpoints that respond. Resolves to a description of the disagreement if there is no
   * majority, and otherwise to null.
   */
  discover(timeoutMs: number): Promise<string | null> {
    this.#discovery ??= this.#discover(timeoutMs).finally(() => {
      this.#discovery = null;
    });
    return this.#discovery;
  }

  async #discover(timeoutMs: number): Promise<string | null> {
    const { clock, directory, endpoints } = this.#options;
    const named = new Map<string, string>();
    const done = new AbortController();
    let probes: Promise<void>[] = [];
    await new Promise<void>((resolve) => {
      let timer: ReturnType<ClientClock['after']> | undefined;
      const finish = (): void => {
        timer?.cancel();
        resolve();
      };
      probes = endpoints.map(async (base) => {
        const id = await this.#probe(base, Math.min(PROBE_TIMEOUT_MS, timeoutMs / 2), done.signal);
        if (id === undefined) return;
        if (id === this.#id) directory.clearSuspicion(base);
        named.set(base, id);
        if (2 * named.size < endpoints.length) return;
        timer ??= clock.after(Math.min(STRAGGLER_MS, timeoutMs / 4), () => {
          if (new Set(named.values()).size === 1) resolve();
        });
        if (majorityOf([...named.values()], endpoints.length) !== undefined) finish();
      });
      void Promise.all(probes).then(finish);
    });
    // A hung endpoint must not keep the process alive.
    const limit = clock.after(STRAGGLER_MS, () => done.abort());
    void Promise.all(probes).then(() => limit.cancel());
    if (named.size === 0) return null;
    const id = majorityOf([...named.values()], named.size);
    if (id === undefined) return [...named].map(([base, each]) => `${base} is in ${each}`).join(', ');
    for (const base of endpoints) if (named.get(base) !== id) directory.recordFailure(base, null, 'suspect');
    this.#isProvisional = majorityOf([...named.values()], endpoints.length) === undefined;
    this.#id ??= id;
    return null;
  }

  /** Finds out in the background whether the cluster was replaced. Call it when another cluster has responded. */
  survey(): void {
    const { clock } = this.#options;
    if (clock.monotonicMs() < this.#nextSurveyMs) return;
    this.#nextSurveyMs = Number.POSITIVE_INFINITY;
    this.#findSuccessor()
      .then((id) => id !== undefined && this.#replaceWith(id), ignore)
      .finally(() => {
        this.#nextSurveyMs = clock.monotonicMs() + SURVEY_GAP_MS;
      });
  }

  /** Resolves to the id that most endpoints report, or undefined if the client's cluster still responds anywhere. */
  async #findSuccessor(): Promise<string | undefined> {
    const { clock, directory, endpoints, closed } = this.#options;
    const [sinceMs, responses] = [clock.monotonicMs(), this.#responses];
    for (let round = 1; ; round++) {
      const { addresses } = directory;
      const ids = await Promise.all(addresses.map((base) => this.#check(base)));
      const atEndpoints = ids.filter((_, index) => endpoints.includes(addresses[index]!));
      const successor = majorityOf(atEndpoints, endpoints.length);
      if (successor === this.#id) this.#isProvisional = false;
      if (this.#isProvisional && successor !== undefined) return successor;
      if (successor === undefined || this.#responses !== responses) return undefined;
      const isUnanimous = ids.every((id) => id === successor);
      if (isUnanimous ? round >= UNANIMOUS_ROUNDS : clock.monotonicMs() - sinceMs >= ABSENCE_MS) return successor;
      await sleep(clock, ROUND_GAP_MS, closed);
    }
  }

  #replaceWith(id: string): void {
    this.#isReplaced = !this.#options.follow;
    if (this.#isReplaced) return;
    const tenure = this.#tenure;
    this.#id = id;
    this.#isProvisional = false;
    this.#tenure = new AbortController();
    this.#options.onMove();
    tenure.abort();
  }

  /** Probes the suspects whose penalty has run out, so that no call has to find out whether they are back. */
  checkSuspects(): void {
    for (const base of this.#options.directory.takeSuspects()) {
      void this.#check(base).then((id) => id !== undefined && id !== this.#id && this.survey());
    }
  }

  /**
   * Looks for other nodes of this cluster if all addresses in use have failed. An advertised address may be unreachable
   * from here, or belong to something else, so it gets no request and no token until it has named this cluster.
   */
  checkFallbacks(): void {
    const { directory } = this.#options;
    for (const base of directory.takeFallbacks()) {
      this.#fallbackProbes++;
      void this.#probe(base, PROBE_TIMEOUT_MS).then((id) => {
        this.#fallbackProbes--;
        if (id === this.#id) directory.addFallback(base);
      });
    }
  }

  async #check(base: string): Promise<string | undefined> {
    const { directory, endpoints } = this.#options;
    const id = await this.#probe(base, PROBE_TIMEOUT_MS);
    if (id === undefined) return id;
    if (!this.observe(id)) {
      directory.recordOtherCluster(base);
      return id;
    }
    directory.clearSuspicion(base);
    if (this.#isProvisional && endpoints.includes(base)) this.survey();
    return id;
  }

  /** Resolves to the cluster id that the address reports, or undefined if there is none. */
  async #probe(base: string, timeoutMs: number, signal?: AbortSignal): Promise<string | undefined> {
    const { send, directory } = this.#options;
    const response = await probe(send, this.#id, { url: `${base}/livez`, timeoutMs, signal });
    const id = response?.headers['x-quorate-cluster'];
    // A proxy that does not forward this path must not stay a suspect for ever.
    if (response !== null && id === undefined && response.status < 500) directory.clearSuspicion(base);
    return id;
  }
}
