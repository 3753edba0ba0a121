/** Sends idempotent requests to the leader of a shard, whether that is this node or a peer. */
import type { GroupId } from '../../../raft/index.ts';
import { ShardUnavailable, type SlotResponse } from '../../../shardctrl/index.ts';
import type { Span } from '../../api/telemetry/tracing.ts';
import { callLeader, type LeaderCallOptions, type LeaderMethod } from '../map/leader-call.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import { Deadline } from '../rpc/deadline.ts';
import { shardMethods } from './shard-methods.ts';

const RETRY_DELAY_MS = 25;
const PAGE_ATTEMPT_MS = 1_000;

export interface ShardClientOptions extends LeaderCallOptions {
  readonly maps: ShardMapCache;
}

export class ShardClient {
  readonly #options: ShardClientOptions;

  constructor(options: ShardClientOptions) {
    this.#options = options;
  }

  /** Returns the shards in this node's map to which `shard` may be moving slots. */
  destinationsOf(shard: GroupId): readonly GroupId[] {
    const { shards = [] } = this.#options.maps.map ?? {};
    return shards.filter(({ id, splitFrom = shard }) => id !== shard && splitFrom === shard).map(({ id }) => id);
  }

  /**
   * Calls the shard's leader, retrying for up to `timeoutMs`.
   * @param request the request, or a function that builds it from the timeout of each attempt
   * @param attemptMs timeout of the first attempt; doubles after each timeout, so that slow commits can complete
   * @throws ShardUnavailable if no leader responds in time, or before `isCancelled` returns true
   */
  async call<Request extends object, T>(
    shard: GroupId,
    method: LeaderMethod<Request, T>,
    request: NoInfer<Request> | ((attemptMs: number) => NoInfer<Request>),
    timeoutMs: number,
    attemptMs = timeoutMs,
    { span, isCancelled }: { span?: Span | undefined; isCancelled?: (() => boolean) | undefined } = {},
  ): Promise<T> {
    const result = await callLeader(this.#options, {
      group: shard,
      members: () => this.#options.maps.replicasOf(shard),
      method,
      request: typeof request === 'function' ? request : () => request,
      idempotent: true,
      deadline: new Deadline(this.#options.clock, timeoutMs, isCancelled),
      policy: { delayMs: RETRY_DELAY_MS, attemptMs: (timeouts) => attemptMs * 2 ** timeouts },
      span,
    });
    if (result.kind === 'ok') return result.value;
    const cause = result.kind === 'unavailable' && result.lastError !== null ? ` (${result.lastError})` : '';
    throw new ShardUnavailable(`shard s${shard} did not respond within ${Math.round(timeoutMs)} ms${cause}`);
  }

  /** Appends encoded migration commands to the shard's log, in order: a page, an install, or both. */
  page(
    shard: GroupId,
    commands: readonly Buffer[],
    timeoutMs: number,
    isCancelled?: () => boolean,
  ): Promise<SlotResponse> {
    const request = { shard, commands: commands.map((command) => new Uint8Array(command)) };
    return this.call(shard, shardMethods.page, request, timeoutMs, PAGE_ATTEMPT_MS, { isCancelled });
  }
}
