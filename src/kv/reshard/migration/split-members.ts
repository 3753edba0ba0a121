/**
 * Each member's side of a split, and the source leader's calls to it. These steps keep the pause short and spare
 * members a snapshot; safety does not depend on them.
 */
import type { Clock, NodeId, ReplicaHost } from '../../../raft/index.js';
import type { SplitRequest } from '../../../shardctrl/index.js';
import { shardMethods } from '../../cluster/replica/shard-methods.js';
import { Deadline } from '../../cluster/rpc/deadline.js';
import type { Rpc } from '../../cluster/rpc/rpc.js';
import type { RequestOf } from '../../cluster/rpc/typed-rpc.js';
import { readBarrier } from '../../cluster/rpc/waiting.js';

const STEP_MS = 3_000;
const POLL_MS = 10;

interface SplitMembersOptions {
  readonly clock: Clock;
  readonly host: ReplicaHost;
  readonly rpc: Rpc;
  readonly isDown: (node: NodeId) => boolean;
}

type StepRequest = RequestOf<typeof shardMethods.splitStep>;

export class SplitMembers {
  readonly #options: SplitMembersOptions;

  constructor(options: SplitMembersOptions) {
    this.#options = options;
    options.rpc.serve(shardMethods.splitStep, (request) =>
      request.step === 'prepare' ? this.#prepare(request) : this.#awaitStart(request),
    );
  }

  /** Waits a limited time for the members that are up. True if a majority has completed the step. */
  async run(step: StepRequest['step'], { from, to, members }: SplitRequest): Promise<boolean> {
    const { rpc, isDown } = this.#options;
    const results = await Promise.all(
      members
        .filter(({ node }) => !isDown(node))
        .map(({ node, replica }) => rpc.request(node, shardMethods.splitStep, { step, from, to, replica }, STEP_MS)),
    );
    return results.filter((result) => result.kind === 'reply' && result.value).length * 2 > members.length;
  }

  /** Waits for the blank replica, catches up, and flushes the engine so that the checkpoint has little to replay. */
  async #prepare({ from, to, replica }: StepRequest): Promise<boolean> {
    const { clock, host } = this.#options;
    if (!(await this.#until(() => host.get(to)?.id === replica && host.get(to)?.failure === null))) return false;
    const source = host.get(from);
    if (source?.failure !== null || !(await readBarrier(source, clock, STEP_MS))) return false;
    await source.settled();
    const { engine } = source;
    try {
      if (!(await engine.canFlush())) return false;
      await engine.flush();
      return true;
    } catch {
      // The engine was closed meanwhile, or has failed, which its replica finds out at the next write.
      return false;
    }
  }

  #awaitStart({ to }: StepRequest): Promise<boolean> {
    return this.#until(() => (this.#options.host.get(to)?.applied ?? 0) > 0);
  }

  async #until(condition: () => boolean): Promise<boolean> {
    const deadline = new Deadline(this.#options.clock, STEP_MS);
    while (!condition()) if (!(await deadline.wait(POLL_MS))) return condition();
    return true;
  }
}
