/** The coordinator's calls to the surviving nodes, within the deadline of one request. All throw `Obstacle`. */
import type { Clock, NodeId } from '../../../raft/index.ts';
import { groupName } from '../../../shardctrl/index.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import type { Rpc } from '../../cluster/rpc/rpc.ts';
import type { RequestOf, RpcMethod } from '../../cluster/rpc/typed-rpc.ts';
import { Obstacle } from './obstacle.ts';
import type { Shard } from './ownership.ts';
import { type CommitPage, recoveryMethods, type ShardContents } from './recovery-methods.ts';
import { type Survey, type SurveyedGroup, takeSurvey } from './survey.ts';

const CALL_TIMEOUT_MS = 3_000;
const RETRY_MS = 100;
/** Longer than an election, and than a node that has just stopped can still appear reachable. */
const SETTLE_MS = 8_000;

const EMPTY: ShardContents = {
  applied: 0,
  revision: 0,
  clockMs: 0,
  copies: [],
  sources: [],
  prepared: [],
  records: [],
};

export class SurvivorClient {
  readonly #clock: Clock;
  readonly #rpc: Rpc;
  readonly #lost: readonly NodeId[];
  readonly #deadline: Deadline;

  constructor(clock: Clock, rpc: Rpc, lost: readonly NodeId[], timeoutMs: number, isCancelled: () => boolean) {
    this.#clock = clock;
    this.#rpc = rpc;
    this.#lost = lost;
    this.#deadline = new Deadline(clock, timeoutMs, isCancelled);
  }

  /** Runs `step` on a new survey until neither meets an obstacle. */
  withSurvey<T>(step: (survey: Survey) => Promise<T>): Promise<T> {
    const report = (node: NodeId) => this.#request(node, recoveryMethods.report, { op: 'report' });
    const deadline = new Deadline(this.#clock, this.#deadline.limit(SETTLE_MS), () => this.#deadline.isExpired());
    return this.#retry(async () => step(await takeSurvey(this.#rpc.self, this.#lost, report)), deadline);
  }

  async contents(shard: SurveyedGroup): Promise<Shard> {
    if (shard.state === 'empty') return { ...shard, ...EMPTY };
    return { ...shard, ...(await this.#call(shard, recoveryMethods.contents, { op: 'contents', group: shard.group })) };
  }

  commits(
    shard: Pick<SurveyedGroup, 'node' | 'group'>,
    range: Omit<RequestOf<typeof recoveryMethods.commits>, 'op' | 'group'>,
  ): Promise<CommitPage> {
    return this.#call(shard, recoveryMethods.commits, { op: 'commits', group: shard.group, ...range });
  }

  /** Not retried, because the leader may have changed since the survey. */
  async propose(target: SurveyedGroup, command: Uint8Array): Promise<void> {
    await this.#call(target, recoveryMethods.propose, { op: 'propose', group: target.group, command });
  }

  /** Resolves once the replica has applied its whole log. */
  async seal(target: SurveyedGroup): Promise<void> {
    const { group, lastIndex } = target;
    await this.#retry(() => this.#call(target, recoveryMethods.seal, { op: 'seal', group, lastIndex }));
  }

  /** Resolves once the replica leads its group alone and has applied `commands`. */
  async force(target: SurveyedGroup, generation: number, commands: Uint8Array[]): Promise<void> {
    const request = { op: 'force', group: target.group, lastIndex: target.lastIndex, generation, commands } as const;
    await this.#retry(() => this.#call(target, recoveryMethods.force, request));
  }

  async #retry<T>(attempt: () => Promise<T>, deadline = this.#deadline): Promise<T> {
    for (;;) {
      try {
        return await attempt();
      } catch (error) {
        if (!(error instanceof Obstacle) || error.isFinal || !(await deadline.wait(RETRY_MS, RETRY_MS))) throw error;
      }
    }
  }

  async #call<Request extends { op: string }, T>(
    { node, group }: Pick<SurveyedGroup, 'node' | 'group'>,
    method: RpcMethod<Request, T | null>,
    request: NoInfer<Request>,
  ): Promise<T> {
    const response = await this.#request(node, method, request);
    if (response !== null) return response;
    throw new Obstacle('unavailable', `${node} did not complete the step '${request.op}' for ${groupName(group)}`);
  }

  async #request<Request, T>(node: NodeId, method: RpcMethod<Request, T | null>, request: NoInfer<Request>) {
    const result = await this.#rpc.request(node, method, request, this.#deadline.limit(CALL_TIMEOUT_MS));
    return result.kind === 'reply' ? result.value : null;
  }
}
