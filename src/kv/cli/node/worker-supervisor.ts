/**
 * Keeps the right workers of a node running, decides which of them get new connections, and passes their questions to
 * each other. It takes no part in the cluster. See docs/design/workers.md.
 */
import type { ChildProcess } from 'node:child_process';
import type { NodeConfig } from '../../config/config.ts';
import { directoryState, removeWorkerDirectory, workerDirectory } from '../../node/workers/directories.ts';
import type { Directive, Gathered, Membership, SupervisorCalls } from '../../node/workers/protocol.ts';
import { withShareOfLimits, workerConfig } from '../../node/workers/worker-config.ts';
import type { LimitedUsage } from '../../server/admission/sibling-usage.ts';
import type { NodeLogger } from '../../telemetry/logger.ts';
import type { WorkerCounts } from './worker-counts.ts';
import { WorkerProcess } from './worker-process.ts';

/** A worker that takes longer is left out of the response. */
const TIMEOUT_MS = { readiness: 1_000, metrics: 2_000, usage: 1_000 } as const;

interface WorkerSupervisorOptions {
  readonly config: NodeConfig;
  readonly counts: WorkerCounts;
  readonly log: NodeLogger;
  readonly spawn: () => ChildProcess;
}

export class WorkerSupervisor {
  readonly #failure = Promise.withResolvers<undefined>();
  /** Resolves if the first worker exits before it has ever been open, as with a wrong setting or a port that is in use. */
  readonly failedToStart: Promise<undefined> = this.#failure.promise;
  readonly #options: WorkerSupervisorOptions;
  /** All numbers that a worker of this node can have. */
  readonly #numbers: readonly number[];
  /** The workers that run or wait for their restart, by number. */
  readonly #workers = new Map<number, WorkerProcess>();
  /** The workers whose directories are being deleted, or could not be. */
  readonly #removing = new Set<number>();
  #hasOpened = false;
  #phase: 'running' | 'preparing to stop' | 'stopping' = 'running';

  constructor(options: WorkerSupervisorOptions) {
    this.#options = options;
    this.#numbers = Array.from({ length: options.counts.highest }, (_, i) => i + 1);
  }

  start(): void {
    this.#startWorker(1);
    this.#reconcile();
  }

  /** Only the first worker's map counts: a second node with the same id must not get its other workers admitted. */
  get #membership(): Membership | null {
    return this.#workers.get(1)!.state?.membership ?? null;
  }

  #directoryOf(number: number): string {
    return workerDirectory(this.#options.config.dataDir, number);
  }

  /** Starts the workers that may have data or are to join, and deletes the files of those that have left. */
  #reconcile(): void {
    if (this.#phase !== 'running') return;
    const membership = this.#membership;
    for (const number of this.#numbers) {
      if (this.#workers.has(number) || this.#removing.has(number)) continue;
      const state = directoryState(this.#directoryOf(number));
      const isWanted = number <= this.#options.counts.wanted;
      const isListed = state === 'new' && membership?.workers.includes(number) === true;
      if (state === 'drained') void this.#remove(number);
      else if (state === 'member' || isListed || (isWanted && membership?.obstacle === null)) this.#startWorker(number);
      else if (state === 'new' && !isWanted && membership !== null) void this.#remove(number);
    }
  }

  async #remove(worker: number): Promise<void> {
    const { log } = this.#options;
    this.#removing.add(worker);
    try {
      await removeWorkerDirectory(this.#directoryOf(worker));
    } catch (err) {
      return log.error({ worker, err }, 'cannot delete the files of a worker that has left the cluster');
    }
    log.info({ worker, event: 'worker_removed' }, 'worker has left the cluster, and its files are deleted');
    this.#removing.delete(worker);
    this.#reconcile();
  }

  #startWorker(number: number): void {
    const { log, spawn } = this.#options;
    const worker = new WorkerProcess({
      spawn() {
        const child = spawn();
        log.info({ worker: number, pid: child.pid, event: 'worker_started' }, 'worker started');
        return child;
      },
      onExit: (cause, delayMs) => this.#onExit(number, cause, delayMs),
      calls: this.#callsOf(number),
    });
    this.#workers.set(number, worker);
    worker.process.start();
  }

  #onExit(worker: number, cause: string, delayMs: number): boolean {
    if (worker === 1 && !this.#hasOpened) {
      this.#failure.resolve(undefined);
      return false;
    }
    const hasLeft = worker > 1 && directoryState(this.#directoryOf(worker)) === 'drained';
    if (hasLeft) this.#workers.delete(worker);
    else
      this.#options.log.error(
        { worker, cause, error: this.#workers.get(worker)!.error, delay_ms: delayMs, event: 'worker_exited' },
        'worker exited; restarting it',
      );
    this.#shareUsage(worker, new Map());
    this.#direct();
    this.#reconcile();
    return !hasLeft;
  }

  #callsOf(number: number): Omit<SupervisorCalls, 'failed'> {
    const { config, counts, log } = this.#options;
    const { wanted, highest } = counts;
    const own = (): WorkerProcess => this.#workers.get(number)!;
    return {
      hello: () => {
        // This tells it of the watches that the others have.
        setImmediate(() => this.#shareUsage(0, new Map()));
        return {
          config: workerConfig(withShareOfLimits(config, number, wanted), number),
          workers: wanted,
          // The workers that stay need their whole shares for the replicas that they take over.
          memoryDivisor: number <= wanted ? wanted : highest,
          directive: this.#directiveFor(number),
        };
      },
      report: (state) => {
        if (!this.#workers.get(number)?.channel) return;
        const before = this.#membership;
        own().state = state;
        this.#direct();
        if (number !== 1) return;
        this.#hasOpened = true;
        if (state.membership?.obstacle === 'upgrade' && before?.obstacle !== 'upgrade')
          log.warn({ workers: wanted }, "the other workers start after 'quorate upgrade finalize'");
        this.#reconcile();
      },
      readiness: (isHealthCheck) =>
        this.#gather((channel) => channel.callWithin(TIMEOUT_MS.readiness, 'readiness', isHealthCheck)),
      metrics: () => this.#gather((channel) => channel.callWithin(TIMEOUT_MS.metrics, 'metrics')),
      shareUsage: ({ costsMs, watches }) => {
        if (!this.#workers.get(number)?.channel) return;
        own().watches = watches;
        this.#shareUsage(number, costsMs);
      },
      ping: () => undefined,
      signalled: () => {
        // If this process has received the signal too, its handler runs before the end of this turn of the event loop.
        setImmediate(() => this.#phase === 'running' && this.#workers.get(number)?.channel?.call('close'));
      },
    };
  }

  /** While no worker serves, all of them listen, so that the node still responds to probes and can say what is wrong. */
  #directiveFor(number: number): Directive {
    const isReplaced = [...this.#workers].some(
      ([other, { state }]) => other !== number && state?.isServing && state.isListening,
    );
    const isServing = this.#workers.get(number)!.state?.isServing === true;
    return { accepts: isServing || !isReplaced, isStopping: this.#phase !== 'running' };
  }

  /** Does nothing during the shutdown, in which every worker turns unready but serves until the load balancers have noticed. */
  #direct(): void {
    if (this.#phase === 'stopping') return;
    for (const [number, worker] of this.#workers) worker.direct(this.#directiveFor(number));
  }

  /** Includes the workers that have yet to start, unless an upgrade or a drain keeps them from it. */
  #gather<T>(call: (channel: NonNullable<WorkerProcess['channel']>) => Promise<T | null>): Promise<Gathered<T>> {
    const isDue = (number: number): boolean => number <= this.#options.counts.wanted && !this.#membership?.obstacle;
    const numbers = this.#numbers.filter((number) => this.#workers.has(number) || isDue(number));
    return Promise.all(
      numbers.map(async (number) => {
        const channel = this.#workers.get(number)?.channel;
        return [number, channel ? await call(channel) : null] as const;
      }),
    );
  }

  /** Sends the costs to all workers but `from`, along with the watches that each one's siblings have. */
  #shareUsage(from: number, costsMs: LimitedUsage['costsMs']): void {
    const totals = new Map<string, number>();
    for (const { watches } of this.#workers.values())
      for (const [client, count] of watches) totals.set(client, (totals.get(client) ?? 0) + count);
    for (const [number, worker] of this.#workers) {
      if (number === from) continue;
      const watches = new Map(
        [...totals].map(([client, count]) => [client, count - (worker.watches.get(client) ?? 0)]),
      );
      void worker.channel?.callWithin(TIMEOUT_MS.usage, 'addUsage', { costsMs, watches });
    }
  }

  /** Keeps all workers serving until no majority depends on the node, for at most `limitMs`. Call `stop` afterwards. */
  async prepareStop(limitMs: number): Promise<void> {
    this.#phase = 'preparing to stop';
    this.#direct();
    const endMs = performance.now() + limitMs;
    // The responses also confirm that the workers announce the stop, which they must before one of them judges it.
    for (const [number] of await this.#servingFirst()) {
      const leftMs = endMs - performance.now();
      if (leftMs <= 0) return;
      const channel = this.#workers.get(number)?.channel;
      if (await channel?.callWithin(leftMs + TIMEOUT_MS.readiness, 'prepareStop', leftMs)) return;
    }
  }

  /** The workers that respond. One that serves has a map, and so can judge the stop. */
  async #servingFirst(): Promise<Gathered<unknown>> {
    const all = await this.#gather((channel) => channel.callWithin(TIMEOUT_MS.readiness, 'readiness', false));
    const rank = (number: number): number => (this.#workers.get(number)?.state?.isServing ? 0 : 1);
    return all.filter(([, response]) => response !== null).sort(([a], [b]) => rank(a) - rank(b));
  }

  /** Shuts all workers down together, and kills those that are left after `graceMs`. */
  async stop(graceMs: number): Promise<void> {
    this.#phase = 'stopping';
    await Promise.all([...this.#workers].map(([number, worker]) => worker.stop(graceMs, this.#options.log, number)));
  }

  kill(): void {
    for (const { process } of this.#workers.values()) process.kill();
  }
}
