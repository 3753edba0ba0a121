/**
 * Gives a blank replica its first state from a checkpoint of another local replica (docs/design/raft.md, "Forks").
 *
 * A fork never creates a replica and never touches one that has state, so repeating it is harmless. As with a received
 * snapshot, one log record that names the new engine makes it atomic across crashes.
 */
import type { GroupId } from '../core/index.js';
import type { Fork, RecoveredGroup, StateEngine } from '../ports.js';
import { asError, isCorruption } from './context/corruption.js';
import type { ReplicaEnvironment } from './context/environment.js';
import { FORK_SUFFIX, forkedLog, writeForkState } from './fork/fork-state.js';
import { HeldMessages } from './fork/held-messages.js';
import type { Replica } from './replica.js';

const RETRY_MS = 500;

interface ForkHost {
  get(group: GroupId): Replica | undefined;
  engineNames(group: GroupId): Promise<string[]>;
  /** Runs `work` unless the group is being created, replaced or removed. A rejection stops the node. */
  unlessBusy(group: GroupId, work: () => Promise<void>): Promise<void>;
  /** Stops a replica, writes `log` and resumes from it. Takes ownership of the open `engine`. */
  replace(old: Replica, log: RecoveredGroup, engine: StateEngine): Promise<void>;
}

const isBlank = (replica: Replica): boolean =>
  replica.conf.voters.length === 0 && replica.failure === null && !replica.sealed && !replica.stopped;

export class Forker {
  readonly held: HeldMessages;
  readonly #environment: ReplicaEnvironment;
  readonly #host: ForkHost;
  readonly #retryAtMs = new WeakMap<Replica, number>();

  constructor(environment: ReplicaEnvironment, host: ForkHost) {
    this.#environment = environment;
    this.#host = host;
    this.held = new HeldMessages(environment.clock);
  }

  /** Starts the fork if its local replica is blank. The checkpoint excludes all later writes of the group `from`. */
  offer(from: GroupId, fork: Fork): void {
    const { clock, log, settings } = this.#environment;
    const [source, child] = [this.#host.get(from), this.#host.get(fork.group)];
    // A sealed replica also applies entries that were never committed.
    if (source === undefined || source.sealed || child === undefined || !isBlank(child)) return;
    if (!fork.members.some(({ id, node }) => id === child.id && node === child.nodeOf(id))) return;
    if (log.full || clock.monotonicMs() < (this.#retryAtMs.get(child) ?? Number.NEGATIVE_INFINITY)) return;
    void this.#host.unlessBusy(fork.group, () => {
      this.held.hold(fork.group, settings.electionTimeoutMs);
      return this.#run(source, child, fork).finally(() => this.held.release(fork.group));
    });
  }

  async #run(source: Replica, child: Replica, fork: Fork): Promise<void> {
    const { clock, engines, event, newEngineName } = this.#environment;
    const { group } = fork;
    const startMs = clock.monotonicMs();
    const name = newEngineName(group) + FORK_SUFFIX;
    const engine = await this.#stage(source, fork, name);
    // Besides the blank engine, there may be a received snapshot that is not installed yet.
    const obsolete = (await this.#host.engineNames(group)).filter((other) => other !== name);
    // A snapshot may have arrived first.
    if (engine === null || !isBlank(child)) {
      this.#retryAtMs.set(child, clock.monotonicMs() + RETRY_MS);
      await engine?.close();
      return engines.remove(name);
    }
    await this.#host.replace(child, forkedLog(fork, name, child.status()), engine);
    if (source.isLeader) this.#host.get(group)?.campaignAsPreferredLeader();
    this.held.release(group);
    const fields = { group, source: source.group, duration_ms: Math.round(clock.monotonicMs() - startMs) };
    event('info', 'replica forked from a checkpoint', fields);
    for (const other of obsolete) await engines.remove(other);
  }

  /** Returns an open engine that durably holds the fork's state, or null. */
  async #stage(source: Replica, fork: Fork, name: string): Promise<StateEngine | null> {
    const { engines, event } = this.#environment;
    const { engine } = source;
    let checkpoint: StateEngine | null = null;
    try {
      checkpoint = await engines.checkpoint(engine, name);
      if (await writeForkState(fork, checkpoint)) return checkpoint;
    } catch (error) {
      // The checkpoint shares its files with the source.
      if (isCorruption(error) && engine === source.engine) source.reportReadError(error);
      event('warn', `checkpoint failed: ${asError(error).message}`, { group: fork.group, source: source.group });
    }
    await checkpoint?.close();
    return null;
  }
}
