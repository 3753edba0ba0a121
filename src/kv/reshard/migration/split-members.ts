/**
 * The steps that the controller's driver requests from each member of a split. They spare members a snapshot, and tell
 * the driver early that an attempt has failed. Safety does not depend on them.
 */
import { type Replica, readBarrier } from '../../../raft/index.ts';
import type { ShardPort } from '../../../shardctrl/index.ts';
import type { Components } from '../../cluster/components.ts';
import { shardMethods } from '../../cluster/replica/shard-methods.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import type { RequestOf } from '../../cluster/rpc/typed-rpc.ts';

const STEP_MS = 3_000;
const POLL_MS = 10;

type SplitMembersOptions = Components<'clock' | 'host' | 'rpc' | 'isDown'>;

type StepRequest = RequestOf<typeof shardMethods.splitStep>;

export class SplitMembers {
  readonly #options: SplitMembersOptions;

  constructor(options: SplitMembersOptions) {
    this.#options = options;
    options.rpc.serve(shardMethods.splitStep, (request) =>
      request.step === 'prepare' ? this.#prepare(request) : this.#awaitFork(request),
    );
  }

  readonly run: ShardPort['splitStep'] = (step, from, { id: to, members }) => {
    const { rpc, isDown } = this.#options;
    return Promise.all(
      members.map(async ({ node, replica }) => {
        if (isDown(node)) return false;
        const result = await rpc.request(node, shardMethods.splitStep, { step, from, to, replica }, STEP_MS);
        return result.kind === 'reply' ? result.value : null;
      }),
    );
  };

  /** Waits for the blank replica, catches up, and flushes the engine so that the checkpoint has little to copy. */
  async #prepare({ from, to, replica }: StepRequest): Promise<boolean> {
    const { host } = this.#options;
    if (!(await this.#until(() => host.get(to)?.id === replica && host.get(to)?.failure === null))) return false;
    const source = host.get(from);
    if (source?.failure !== null || !(await this.#catchUp(source))) return false;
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

  async #awaitFork({ from, to }: StepRequest): Promise<boolean | null> {
    const { host } = this.#options;
    const source = host.get(from);
    // The fork starts when `begin_export` reaches the source's engine.
    if (source?.failure === null && !(await this.#catchUp(source))) return null;
    return (await this.#until(() => !host.isForking(to))) ? (host.get(to)?.applied ?? 0) > 0 : null;
  }

  async #catchUp(source: Replica): Promise<boolean> {
    if (!(await readBarrier(source, this.#options.clock, STEP_MS))) return false;
    await source.settled();
    return true;
  }

  async #until(condition: () => boolean): Promise<boolean> {
    const deadline = new Deadline(this.#options.clock, STEP_MS);
    while (!condition()) if (!(await deadline.wait(POLL_MS))) return condition();
    return true;
  }
}
