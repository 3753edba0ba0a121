/** Runs the selected workloads side by side, keeps their histories, and checks as much as it can while they run. */
import { setMaxListeners } from 'node:events';
import type { SeededRandom } from '../../../seeded-random.ts';
import { type AxiosSend, createAxiosSend } from '../../client/index.ts';
import { HistoryRecorder } from '../checker/history.ts';
import type { Journal } from '../monitor/journal.ts';
import { accessOf } from '../support/raw-http.ts';
import { sleep } from '../support/sleep.ts';
import { trace } from '../support/tracing.ts';
import { busyKeyOf } from './busy-key/workload.ts';
import type { Call } from './calls.ts';
import { checkerOf, EARLY_MS, revisionAnomalies } from './check.ts';
import { createClient, isPinned } from './clients.ts';
import { Pace } from './pace.ts';
import type {
  AimedRequests,
  Anomaly,
  History,
  HistorySettings,
  NamedClient,
  Workload,
  WorkloadContext,
  WorkloadRun,
} from './workload.ts';

const DEFAULT_CLIENTS = 3;
/** Requests time out after 10 s, so a workload that takes this long to stop is hung. */
const STOP_LIMIT_MS = 60_000;
/** For the final reads, apart from those of the data set. */
const FINISH_LIMIT_MS = 120_000;
/** More than a workload records between two polls. */
const RECENT_OPERATIONS = 500;

const NO_REQUESTS: AimedRequests = {
  keys: [],
  write: async () => null,
  read: async () => undefined,
  commit: async () => false,
  changeMovingKey: async () => undefined,
  scanReplicas: async () => undefined,
  recordMovingRequest: async () => undefined,
};

type Shared = Pick<
  WorkloadContext,
  'endpoints' | 'currentEndpoints' | 'nodeAt' | 'testbed' | 'keys' | 'random' | 'wasShortOfSpace'
>;

export interface WorkloadHistory {
  readonly workload: Workload;
  readonly history: History;
}

interface Member extends HistorySettings {
  readonly workload: Workload;
  readonly run: WorkloadRun<NamedClient>;
  readonly clients: readonly NamedClient[];
  readonly random: SeededRandom;
  readonly history: HistoryRecorder;
  readonly calls: Call[];
  state: 'new' | 'prepared' | 'finished';
}

/** Rejects if `work` takes longer than the limit. */
async function withTimeout(limitMs: number, work: Promise<unknown>): Promise<void> {
  const done = new AbortController();
  const timer = sleep(limitMs, done.signal).then(() => {
    if (!done.signal.aborted) throw new Error(`did not finish within ${limitMs / 1000} s`);
  });
  await Promise.race([work, timer]).finally(() => done.abort());
}

export class WorkloadSet {
  /** The busy key. Other workloads put some of their keys into its slot. */
  readonly movingKey: string;
  readonly pace: Pace;
  readonly #members: readonly Member[];
  readonly #journal: Journal;
  readonly #keys: number;
  readonly #transport: AxiosSend;
  readonly #stop = new AbortController();
  #isClosed = false;
  #running: Promise<unknown>[] = [];

  constructor(workloads: readonly Workload[], shared: Shared, { prefix, limitMs }: HistorySettings, journal: Journal) {
    this.#journal = journal;
    this.#keys = shared.keys;
    this.pace = new Pace(shared.testbed === null ? 'existing' : 'local');
    this.#transport = createAxiosSend(accessOf(shared.endpoints[0]!).ca);
    setMaxListeners(0, this.#stop.signal);
    this.movingKey = busyKeyOf(`${prefix}busy-key/`);
    const movingTag = this.movingKey.slice(this.movingKey.indexOf('{'));
    const common = {
      ...shared,
      movingTag,
      send: this.#transport.send,
      signal: this.#stop.signal,
      now: () => journal.now(),
      earlyMs: () => EARLY_MS,
      sleep,
      trace,
    };
    this.#members = workloads.map((workload) => {
      const { name } = workload;
      const settings = { prefix: `${prefix}${name}/`, limitMs };
      const [history, calls] = [new HistoryRecorder(common.now), [] as Call[]];
      const checker = checkerOf(workload, settings, (anomaly) => this.#found(name, anomaly));
      const log = (call: Call): void => {
        calls.push(call);
        checker.observe(call);
      };
      const random = shared.random.fork(name);
      const context: WorkloadContext = { ...common, ...settings, name, history, log, random };
      const clients = Array.from({ length: workload.clients ?? DEFAULT_CLIENTS }, (_, i) => createClient(context, i));
      return { ...settings, workload, run: workload.start(context), clients, random, history, calls, state: 'new' };
    });
  }

  /** The verdict does not depend on this: the histories are checked again, in full, at the end. */
  #found(name: string, { message }: Anomaly): void {
    this.#journal.endEarly(`VIOLATION in ${name}, so the run ends now: ${message.split('\n')[0]}`);
  }

  /** Requests that a workload would record do nothing if it is not selected. */
  get aimed(): AimedRequests {
    return Object.assign({}, NO_REQUESTS, ...this.#members.map(({ run, state }) => state === 'prepared' && run.aimed));
  }

  get operationCount(): number {
    return this.#members.reduce((sum, { history, calls }) => sum + history.size + calls.length, 0);
  }

  /** Writes the initial data. A workload for which that fails does not run, so its check is inconclusive. */
  async prepare(): Promise<void> {
    const { ended } = this.#journal;
    const stop = (): void => this.#stop.abort();
    ended.addEventListener('abort', stop);
    // One at a time, because nodes that have just started are slow.
    for (const member of this.#members) {
      if (ended.aborted) break;
      try {
        const unpinned = member.clients.filter(({ index }) => !isPinned(index));
        await withTimeout(FINISH_LIMIT_MS + this.#keys, member.run.prepare?.(unpinned) ?? Promise.resolve());
        member.state = 'prepared';
      } catch (error) {
        this.#journal.note(`${member.workload.name} does not run: ${(error as Error).message}`);
      }
    }
    ended.removeEventListener('abort', stop);
  }

  start(): void {
    // Histories are still checked if a client throws.
    const failed = (error: Error): void => {
      if (!this.#isClosed) this.#journal.crash(`a client failed: ${error.stack}`);
    };
    this.#running = this.#members
      .filter(({ state }) => state === 'prepared')
      .map((member) => this.#run(member).catch(failed));
  }

  /** Lets each client take steps until the workloads are stopped. */
  async #run({ run, clients, random }: Member): Promise<void> {
    const { signal } = this.#stop;
    const loop = async (client: NamedClient): Promise<void> => {
      const own = random.fork(client.name);
      // Think time comes first, so that the clients do not all connect at once.
      do {
        await this.pace.think(own);
        await run.step(client, own);
      } while (!signal.aborted);
    };
    await Promise.all(clients.map(loop));
  }

  /** Looks for a revision out of order in the latest operations, which is how a stale read or a lost write shows. */
  checkRecent(): void {
    for (const { workload, history } of this.#members)
      for (const anomaly of revisionAnomalies(history.operations(RECENT_OPERATIONS)))
        this.#found(workload.name, anomaly);
  }

  /** Stops the clients. Waits for their last operations only if the cluster serves, since they could not end otherwise. */
  async stop(isServing: boolean): Promise<void> {
    this.#stop.abort();
    this.pace.rush(0);
    if (!isServing) return;
    const stopped = withTimeout(STOP_LIMIT_MS, Promise.all(this.#running.splice(0)));
    await stopped.catch((error: Error) => this.#journal.crash(`the clients ${error.message}`));
  }

  /** Makes the final reads. Records a stall for each workload for which they fail. */
  async finish(): Promise<void> {
    const finish = async (member: Member): Promise<void> => {
      try {
        await withTimeout(FINISH_LIMIT_MS + this.#keys, member.run.finish(member.clients[0]!));
        member.state = 'finished';
      } catch (error) {
        this.#journal.stall(`${member.workload.name}: ${(error as Error).message}`);
      }
    };
    await Promise.all(this.#members.filter(({ state }) => state === 'prepared').map(finish));
  }

  /** Revokes leases, which deleting the keys would leave behind. One that remains expires within minutes. */
  async cleanUp(): Promise<void> {
    const failed = (error: Error): void => this.#journal.note(`a lease was not revoked: ${error.message}`);
    await Promise.all(this.#members.map(({ run, clients }) => run.cleanUp?.(clients[0]!).catch(failed)));
  }

  /** Returns a copy, because closing the clients makes their watches and requests fail. */
  histories(): WorkloadHistory[] {
    return this.#members.map(({ workload, prefix, limitMs, history, calls, state }) => ({
      workload,
      history: {
        prefix,
        limitMs,
        operations: history.operations(),
        calls: [...calls],
        isFinished: state === 'finished',
      },
    }));
  }

  close(): void {
    this.#isClosed = true;
    for (const { run, clients } of this.#members) {
      run.close?.();
      for (const client of clients) client.close();
    }
    this.#transport.close();
  }
}
