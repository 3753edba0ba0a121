/**
 * Probes the health endpoints of nodes, to decide whether a call should be retried on another node. That is done only
 * if a call is slow or waits for long, or a node has reported a shard as lost.
 */
import type { ClientClock } from '../system-ports.ts';
import type { HttpResponse, HttpSend } from '../transport/http-send.ts';
import type { ClusterIdentity } from './cluster-identity.ts';
import type { LeaderDirectory } from './leader-directory.ts';
import { probe } from './probe.ts';

const PROBE_TIMEOUT_MS = 300;
/** How long the result of a round of probes is used. */
const RESULT_MS = 1_000;
/** How often a node that holds long polls is probed, and how long it has to respond. */
const HOLDING = { intervalMs: 5_000, timeoutMs: 2_500 } as const;

interface NodeProbesOptions {
  readonly send: HttpSend;
  readonly clock: ClientClock;
  readonly directory: LeaderDirectory;
  readonly identity: Pick<ClusterIdentity, 'id'>;
}

export class NodeProbes {
  readonly #options: NodeProbesOptions;
  #serving: { readonly untilMs: number; readonly addresses: Promise<string[]> } | null = null;
  /**
   * The shards for which a call has recently run out of nodes to try. Until the given time, other calls accept the
   * first report that the shard is lost, instead of trying every node again.
   */
  readonly #lostUntilMs = new Map<string, number>();
  /** By address: the long polls that the node holds, and the timer of its next probe. */
  readonly #holding = new Map<string, { readonly polls: Set<() => void>; timer?: { cancel(): void } }>();

  constructor(options: NodeProbesOptions) {
    this.#options = options;
  }

  /**
   * Resolves to true if the node does not respond to a probe, while another node does. If both are silent, the cause is
   * more likely this client's own link or event loop, and moving the call would not help.
   */
  async isFrozen(base: string): Promise<boolean> {
    const other = this.#options.directory.pick(null, base);
    const [own, others] = await Promise.all([this.#probe(base, '/livez'), this.#probe(other, '/livez')]);
    return own === null && others !== null;
  }

  /**
   * Calls `onSilent` if the node stops responding while it holds a long poll, which would otherwise be noticed only at
   * the end of the wait. All polls at a node share its probes. Returns a function to call when the poll has ended.
   */
  monitor(base: string, onSilent: () => void): () => void {
    const node = this.#holding.get(base) ?? { polls: new Set<() => void>() };
    const schedule = (): void => {
      node.timer = this.#options.clock.after(HOLDING.intervalMs, async () => {
        const response = await this.#probe(base, '/livez', HOLDING.timeoutMs);
        if (this.#holding.get(base) !== node) return;
        schedule();
        if (response === null) for (const end of node.polls) end();
      });
    };
    if (node.polls.size === 0) schedule();
    this.#holding.set(base, node);
    node.polls.add(onSilent);
    return () => {
      node.polls.delete(onSilent);
      if (node.polls.size > 0) return;
      node.timer?.cancel();
      this.#holding.delete(base);
    };
  }

  /**
   * Returns a node that might serve a shard which another node has reported as lost, or null if none is left. During a
   * partition, the shard may work on the other side, and a client can often reach both sides.
   * @param tried the addresses at which the call has failed since that report
   */
  async alternativeFor(shard: string, tried: ReadonlySet<string>): Promise<string | null> {
    const { clock } = this.#options;
    for (const [each, untilMs] of this.#lostUntilMs) if (untilMs <= clock.monotonicMs()) this.#lostUntilMs.delete(each);
    if (this.#lostUntilMs.has(shard)) return null;
    const untried = this.#options.directory.trusted.some((base) => !tried.has(base));
    const next = untried ? (await this.#findServing()).find((base) => !tried.has(base)) : undefined;
    if (next === undefined) this.#lostUntilMs.set(shard, clock.monotonicMs() + RESULT_MS);
    return next ?? null;
  }

  /**
   * Returns the addresses of the nodes that are ready to serve. A node that is frozen or cut off from the cluster is
   * left out, because a call to it would wait for the whole timeout of an attempt. So is a node of another cluster, which
   * may have taken over the address of a lost node.
   */
  #findServing(): Promise<string[]> {
    const { clock, directory, identity } = this.#options;
    if (this.#serving !== null && clock.monotonicMs() < this.#serving.untilMs) return this.#serving.addresses;
    const probes = directory.trusted.map(async (base) => {
      const response = await this.#probe(base, '/readyz?serving');
      const cluster = response?.headers['x-quorate-cluster'] ?? identity.id;
      if (response !== null && cluster === identity.id) return response.status >= 500 ? [] : [base];
      directory.recordFailure(base, null, 'suspect');
      return [];
    });
    const addresses = Promise.all(probes).then((found) => found.flat());
    this.#serving = { untilMs: clock.monotonicMs() + RESULT_MS, addresses };
    return addresses;
  }

  #probe(base: string, path: string, timeoutMs: number = PROBE_TIMEOUT_MS): Promise<HttpResponse | null> {
    const { send, identity } = this.#options;
    return probe(send, identity.id, { url: base + path, timeoutMs });
  }
}
