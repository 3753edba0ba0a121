/** A worker's connection to the supervisor of its node. It outlives a reopening of the worker. */
import type { LimitedUsage } from '../../server/admission/sibling-usage.ts';
import { Channel, type Endpoint } from './channel.ts';
import type { Assignment, Directive, SupervisorCalls, WorkerCalls } from './protocol.ts';

const PING_INTERVAL_MS = 1_000;
/** Counting intervals, instead of reading a clock, keeps a pause of the worker from counting against the supervisor. */
const STALLED_INTERVALS = 5;

/** The calls that only an open worker can serve. */
export type OpenWorker = Pick<WorkerCalls, 'readiness' | 'metrics' | 'addUsage' | 'prepareStop'> & {
  onDirective(): void;
};

export class SupervisorLink {
  readonly channel: Channel<SupervisorCalls, WorkerCalls>;
  readonly #stop = Promise.withResolvers<void>();
  /** Resolves when the worker is to shut down. */
  readonly stopRequested: Promise<void> = this.#stop.promise;
  #assignment!: Assignment;
  #directive: Directive | undefined;
  #open: OpenWorker | null = null;
  /** The siblings' watches, as last reported. */
  #watches: LimitedUsage['watches'] = new Map();

  /** The intervals for which the latest ping has had no response, or null if it has one. */
  #silentIntervals: number | null = null;

  private constructor(endpoint: Endpoint) {
    this.channel = new Channel<SupervisorCalls, WorkerCalls>(endpoint, {
      direct: (directive) => {
        this.#directive = directive;
        this.#open?.onDirective();
      },
      readiness: (isHealthCheck) => this.#open?.readiness(isHealthCheck) ?? null,
      metrics: async () => this.#open?.metrics() ?? null,
      addUsage: (usage) => {
        this.#watches = usage.watches;
        this.#open?.addUsage(usage);
      },
      prepareStop: async (limitMs) => this.#open?.prepareStop(limitMs) ?? null,
      close: () => this.stop(),
    });
  }

  /** @throws if the supervisor has exited */
  static async connect(endpoint: Endpoint): Promise<SupervisorLink> {
    const link = new SupervisorLink(endpoint);
    const assignment = await link.channel.call('hello');
    if (assignment === null) throw new Error('the supervisor has exited');
    link.#assignment = assignment;
    setInterval(() => link.#ping(), PING_INTERVAL_MS).unref();
    return link;
  }

  #ping(): void {
    if (this.#silentIntervals !== null) this.#silentIntervals++;
    else {
      this.#silentIntervals = 0;
      void this.channel.call('ping').then(() => (this.#silentIntervals = null));
    }
  }

  /** True while the supervisor does not respond. It then accepts no connections for the node either. */
  get isSupervisorStalled(): boolean {
    return (this.#silentIntervals ?? 0) >= STALLED_INTERVALS;
  }

  get assignment(): Omit<Assignment, 'directive'> {
    return this.#assignment;
  }

  get directive(): Directive {
    return this.#directive ?? this.#assignment.directive;
  }

  /** Pass null when the worker closes. */
  serve(open: OpenWorker | null): void {
    this.#open = open;
    open?.addUsage({ costsMs: new Map(), watches: this.#watches });
    open?.onDirective();
  }

  stop(): void {
    this.#stop.resolve();
  }
}
