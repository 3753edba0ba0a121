/**
 * Gives a blank replica its first state from a checkpoint of another local replica (docs/design/raft.md, "Forks").
 *
 * A fork never creates a replica and never touches one that has state, so repeating it is harmless. As with a received
 * snapshot, one log record that names the new engine makes it atomic across crashes. A fork that fails is not retried,
 * because the source's engine has moved on.
 */
import { Mutex } from '../../mutex.ts';
import type { GroupId } from '../core/index.ts';
import type { Fork, RecoveredGroup, StateEngine } from '../ports.ts';
import { asError, isCorruption } from './context/corruption.ts';
import type { ReplicaEnvironment } from './context/environment.ts';
import { FORK_SUFFIX, forkedLog, writeForkState } from './fork-state.ts';
import type { Replica } from './replica.ts';

interface ForkHost {
  get(group: GroupId): Replica | undefined;
  engineNames(group: GroupId): Promise<string[]>;
  /** Calls `work` at once, unless the group is being created, replaced or removed. A rejection stops the node. */
  unlessBusy(group: GroupId, work: () => Promise<void>): Promise<void>;
  /** Stops a replica, writes `log` and resumes from it. Takes ownership of the open `engine`. */
  replace(old: Replica, log: RecoveredGroup, engine: StateEngine): Promise<void>;
}

const isBlank = (replica: Replica): boolean =>
  replica.conf.voters.length === 0 && replica.failure === null && !replica.sealed && !replica.stopped;

export class Forker {
  /** The groups whose local replica is being forked. */
  readonly inFlight = new Set<GroupId>();
  readonly #environment: ReplicaEnvironment;
  readonly #host: ForkHost;
  /** Turning a checkpoint into a replica takes the event loop's time, so the forks of a node take turns. */
  readonly #mutex = new Mutex();

  constructor(environment: ReplicaEnvironment, host: ForkHost) {
    this.#environment = environment;
    this.#host = host;
  }

  /** Starts the fork if its local replica is blank. The engine of the group `from` must be at the fork's index. */
  offer(from: GroupId, fork: Fork): void {
    const [source, child] = [this.#host.get(from), this.#host.get(fork.group)];
    // A sealed replica also applies entries that were never committed.
    if (source === undefined || source.sealed || child === undefined || !isBlank(child)) return;
    if (!fork.members.some(({ id, node }) => id === child.id && node === child.nodeOf(id))) return;
    if (this.#environment.log.full) return;
    void this.#host.unlessBusy(fork.group, () => this.#run(source, child, fork));
  }

  async #run(source: Replica, child: Replica, fork: Fork): Promise<void> {
    const { clock, event, newEngineName } = this.#environment;
    const { group } = fork;
    const startMs = clock.monotonicMs();
    const name = newEngineName(group) + FORK_SUFFIX;
    this.inFlight.add(group);
    const engine = await this.#stage(source, fork, name);
    // Besides the blank engine, there may be a received snapshot that is not installed yet.
    const obsolete = (await this.#host.engineNames(group)).filter((other) => other !== name);
    const isStarted = await this.#mutex.run(async () => {
      // A snapshot may have arrived first.
      if (engine === null || !isBlank(child)) return false;
      await this.#host.replace(child, forkedLog(fork, name, child.status()), engine);
      return true;
    });
    this.inFlight.delete(group);
    if (!isStarted) {
      await engine?.close();
      return this.#discard(group, name);
    }
    if (child.id === fork.members[0]!.id) this.#host.get(group)?.campaignAsPreferredLeader();
    const fields = { group, source: source.group, duration_ms: Math.round(clock.monotonicMs() - startMs) };
    event('info', 'replica forked from a checkpoint', fields);
    for (const other of obsolete) await this.#discard(group, other);
  }

  /** A fault that fails a fork is likely to affect all members, so it must not stop the node. A restart deletes the rest. */
  async #discard(group: GroupId, name: string): Promise<void> {
    const { engines, event } = this.#environment;
    await engines.remove(name).catch((error: unknown) => {
      event('warn', `cannot delete the unused engine ${name}: ${asError(error).message}`, { group });
    });
  }

  /** Returns an open engine that durably holds the fork's state, or null. Requests the checkpoint before it yields. */
  async #stage(source: Replica, fork: Fork, name: string): Promise<StateEngine | null> {
    const { clock, engines, event } = this.#environment;
    const { engine } = source;
    let staged: StateEngine | null = null;
    try {
      const checkpoint = await engines.checkpoint(engine, name);
      staged = checkpoint;
      await this.#mutex.run(() => writeForkState(fork, checkpoint, clock));
      return checkpoint;
    } catch (error) {
      // The checkpoint shares its files with the source.
      if (isCorruption(error) && engine === source.engine) source.reportReadError(error);
      event('warn', `checkpoint failed: ${asError(error).message}`, { group: fork.group, source: source.group });
    }
    await staged?.close();
    return null;
  }
}
