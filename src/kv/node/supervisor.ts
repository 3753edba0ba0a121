/**
 * Reopens a node whose storage ran out of file descriptors, which other code in the process or on the host can cause
 * despite the budget. LevelDB rejects all writes after such an error until it is reopened, and the state machine may
 * have stopped in the middle of an entry, so the node recovers from its disk as it does after a crash.
 *
 * The same applies to a full disk, in the few places that cannot wait for space, such as a failed sync of the log.
 * A node that finds that it was drained while it was down is reopened too, which makes it a new incarnation.
 */
import { type Clock, isDiskFull } from '../../raft/index.ts';
import { DrainedWhileDownError } from '../cluster/peers/decommission.ts';
import { delay } from '../cluster/rpc/waiting.ts';
import { isOutOfDescriptors } from '../config/resources/process-limits.ts';
import type { NodeLogger } from '../telemetry/logger.ts';

const RETRY_MS = 1_000;

const isShortage = (error: unknown): error is Error => isOutOfDescriptors(error) || isDiskFull(error);

interface Supervised {
  /** Rejects when the node fails. */
  readonly closed: Promise<void>;
  close(): Promise<void>;
}

export class Supervisor<Node extends Supervised> {
  /** The running node or, while it is being reopened, the stopped one. */
  current: Node;
  /** Resolves after `close`. Rejects if the node fails in a way that reopening does not resolve. */
  readonly closed: Promise<void>;
  readonly #open: () => Promise<Node>;
  readonly #clock: Clock;
  readonly #log: NodeLogger;
  #reopening: Promise<boolean> | null = null;
  #closing = false;

  constructor(first: Node, open: () => Promise<Node>, clock: Clock, log: NodeLogger) {
    this.current = first;
    this.#open = open;
    this.#clock = clock;
    this.#log = log;
    this.closed = this.#supervise();
    // Observing `closed` is optional.
    this.closed.catch(() => undefined);
  }

  async close(): Promise<void> {
    this.#closing = true;
    await this.#reopening?.catch(() => undefined);
    await this.current.close();
  }

  async #supervise(): Promise<void> {
    do {
      try {
        return await this.current.closed;
      } catch (error) {
        if (!isShortage(error) && !(error instanceof DrainedWhileDownError)) throw error;
        this.#reopening = this.#reopen();
      }
    } while (await this.#reopening);
  }

  /** Resolves to false if `close` is called first. */
  async #reopen(): Promise<boolean> {
    await this.current.close();
    for (let logged = ''; ;) {
      await delay(this.#clock, RETRY_MS);
      if (this.#closing) return false;
      try {
        this.current = await this.#open();
        return true;
      } catch (error) {
        if (error instanceof DrainedWhileDownError) continue;
        if (!isShortage(error)) throw error;
        const text = isDiskFull(error) ? 'waiting for disk space' : 'waiting for file descriptors; raise ulimit -n';
        if (error.message !== logged) this.#log.warn({ err: error }, text);
        logged = error.message;
      }
    }
  }
}
