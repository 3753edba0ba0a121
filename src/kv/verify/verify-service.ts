/**
 * What operators ask of verifications. A run lives on the node that was asked to begin it, and its id tells which one that is:
 * any other node passes questions on. A node carries on one of its own at a time, and remembers the last ones until it ends.
 */

import * as z from 'zod';
import type { Clock, EventSink, GroupId, NodeId, Random } from '../../raft/index.js';
import { parseShardName, type ShardMap, type ShardPort } from '../../shardctrl/index.js';
import type { Result, VerifyRequest, VerifyRunsView, VerifySummary, VerifyView } from '../api/index.js';
import { fail } from '../api/result.js';
import type { ControllerClient } from '../cluster/controller-client.js';
import { noShard } from '../cluster/no-shard.js';
import type { ShardMapCache } from '../cluster/shard-map-cache.js';
import type { ShardClient } from '../replica/shard-client.js';
import { shardMethods } from '../replica/shard-methods.js';
import type { Rpc } from '../rpc/rpc.js';
import { defineMethod, Method, type RequestOf } from '../rpc/typed-rpc.js';
import type { AuditedPlan } from './plan-verification.js';
import { type ScanRequest, type ScanResponse, scanMethod } from './scan-schemas.js';
import type { ScanService } from './scan-service.js';
import { VerifyRun } from './verify-run.js';

const MAX_RETAINED_RUNS = 20;
const LIST_TIMEOUT_MS = 1_000;
/** A node's name, and what its runs have been numbered with. */
const RUN_ID = /^(.+)-([0-9a-z]{8})$/;

/** Responds with the run in the API's shape, or null if there is no such run. */
const runMethod = defineMethod(
  Method.Verify,
  z.object({ op: z.enum(['show', 'cancel']), id: z.string() }),
  z.custom<VerifyView | null>((value) => typeof value === 'object'),
);
const listMethod = defineMethod(
  Method.Verify,
  z.object({ op: z.literal('list') }),
  z.custom<readonly VerifySummary[]>(Array.isArray),
);
type Request = RequestOf<typeof runMethod>;

export interface VerifyServiceOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly random: Random;
  readonly rpc: Rpc;
  readonly maps: ShardMapCache;
  readonly controller: ControllerClient;
  readonly caller: ShardClient;
  readonly shards: Pick<ShardPort, 'leftoverReplicas'>;
  /** Of this node. */
  readonly views: ScanService;
  readonly down: (node: NodeId) => boolean;
  readonly event: EventSink;
  readonly failed: (error: unknown) => void;
}

const CONTROLLER_UNAVAILABLE = fail(
  'unavailable',
  'the controller did not answer in time: a majority of its members may be away',
);

export class VerifyService {
  readonly #options: VerifyServiceOptions;
  /** The oldest first. */
  readonly #runs: VerifyRun[] = [];
  /** A run is being begun: another one must not be. */
  #starting = false;

  constructor(options: VerifyServiceOptions) {
    this.#options = options;
    options.rpc.serve(runMethod, (request) => this.#handle(request));
    options.rpc.serve(listMethod, () => this.#summaries());
  }

  // ----------------------------------------------------------------------------------------------------------- begin

  async start(request: VerifyRequest, timeoutMs: number): Promise<Result<VerifyView>> {
    const active = this.#runs.find((run) => !run.finished);
    if (active !== undefined || this.#starting) {
      const which = active === undefined ? 'one that is just being begun' : active.id;
      return fail('conflict', `${this.#options.self} is at a verification already: ${which}; one at a time`);
    }
    this.#starting = true;
    try {
      const created = await this.#createRun(request, timeoutMs);
      if (!created.ok) return created;
      const run = created.value;
      this.#runs.push(run);
      if (this.#runs.length > MAX_RETAINED_RUNS) this.#runs.shift();
      run.run().then(() => this.#logResult(run), this.#options.failed);
      return { ok: true, value: run.view() };
    } finally {
      this.#starting = false;
    }
  }

  async #createRun(request: VerifyRequest, timeoutMs: number): Promise<Result<VerifyRun>> {
    const newest = await this.#options.controller.map(null, timeoutMs);
    if (newest === null || newest === 'missing') return CONTROLLER_UNAVAILABLE;
    const plan = request.plan === null ? null : await this.#loadPlan(request.plan, timeoutMs);
    if (plan?.ok === false) return plan;
    const map = plan?.value.map ?? newest.map;
    const shards = shardsToScan(request, map);
    if (!shards.ok) return shards;
    const spec = { id: this.#newId(), request, map, shards: shards.value, plan: plan?.value ?? null };
    const { clock, controller, shards: port, down } = this.#options;
    const run = new VerifyRun(spec, {
      clock,
      controller,
      isDown: down,
      send: (node, call, limitMs) => this.#ask(node, call, limitMs),
      proposeCheckpoint: (shard, token, limitMs) => this.#mark(shard, token, limitMs),
      remains: (shard, members, limitMs) => port.leftoverReplicas(shard, members, limitMs),
    });
    return { ok: true, value: run };
  }

  #newId(): string {
    const { self, random } = this.#options;
    const name = Array.from({ length: 8 }, () => Math.floor(random.next() * 36).toString(36)).join('');
    return `${self}-${name}`;
  }

  /** Nothing may be said of slots that are on their way. */
  async #loadPlan(id: string, timeoutMs: number): Promise<Result<AuditedPlan>> {
    const audit = await this.#options.controller.audit(id, timeoutMs);
    if (audit === null) return CONTROLLER_UNAVAILABLE;
    const { plan, map, running } = audit;
    if (plan === null || map === null) return fail('not_found', `there is no plan ${id}`);
    if (plan.forgotten) return fail('not_found', `plan ${id} is so old that its receipts are no longer kept`);
    if (running !== null) {
      const detail = `plan ${running} is not over: receipts are verified while no slots move`;
      return fail('conflict', detail);
    }
    return { ok: true, value: { ...audit, plan, map } };
  }

  async #ask(node: NodeId, call: ScanRequest, timeoutMs: number): Promise<ScanResponse | null> {
    const { self, rpc, views } = this.#options;
    if (node === self) return views.answer(call);
    const called = await rpc.request(node, scanMethod, call, timeoutMs);
    return called.kind === 'reply' ? called.value : null;
  }

  #mark(shard: GroupId, token: string, timeoutMs: number): Promise<number> {
    return this.#options.caller.call(
      shard,
      shardMethods.mark,
      { kind: 'mark', shard, token },
      timeoutMs,
      MARK_ATTEMPT_MS,
    );
  }

  #logResult(run: VerifyRun): void {
    const { id, state, result } = run.summary;
    const level = result === 'differences' ? 'error' : result === 'clean' ? 'info' : 'warn';
    const first = firstProblem(run.view());
    this.#options.event(level, 'a verification has ended', { verification: id, state, result, ...first });
  }

  // ------------------------------------------------------------------------------------------------------- afterwards

  show(id: string, timeoutMs: number): Promise<Result<VerifyView>> {
    return this.#callCoordinator({ op: 'show', id }, timeoutMs);
  }

  cancel(id: string, timeoutMs: number): Promise<Result<VerifyView>> {
    return this.#callCoordinator({ op: 'cancel', id }, timeoutMs);
  }

  async #callCoordinator(request: Request, timeoutMs: number): Promise<Result<VerifyView>> {
    const { self, rpc, maps } = this.#options;
    const { id } = request;
    const node = RUN_ID.exec(id)?.[1];
    if (node === undefined) return fail('not_found', `there is no verification ${id}`);
    if (node === self) return toResult(id, node, this.#handle(request));
    if (maps.map?.nodes.some((known) => known.id === node) !== true) {
      return fail('not_found', `${node}, which carried on verification ${id}, is no node of the cluster`);
    }
    const called = await rpc.request(node, runMethod, request, timeoutMs);
    if (called.kind !== 'reply') {
      return fail(
        'unavailable',
        `${node}, which carries on verification ${id}, does not answer; if it has ended, verify again`,
      );
    }
    return toResult(id, node, called.value);
  }

  /** Of all nodes. */
  async list(timeoutMs: number): Promise<Result<VerifyRunsView>> {
    const { self, rpc, maps, down } = this.#options;
    const silent: NodeId[] = [];
    const others = (maps.map?.nodes ?? []).map(({ id }) => id).filter((id) => id !== self);
    const said = await Promise.all(
      others.map(async (node) => {
        const limitMs = Math.min(LIST_TIMEOUT_MS, timeoutMs);
        const called = down(node) ? null : await rpc.request(node, listMethod, { op: 'list' }, limitMs);
        if (called?.kind === 'reply') return called.value;
        silent.push(node);
        return [];
      }),
    );
    const runs = [this.#summaries(), ...said].flat();
    runs.sort((a, b) => (a.started < b.started ? 1 : -1));
    return { ok: true, value: { runs, silent: silent.sort() } };
  }

  #summaries(): VerifySummary[] {
    return this.#runs.map((run) => run.summary);
  }

  #handle(request: Request): VerifyView | null {
    const run = this.#runs.find(({ id }) => id === request.id);
    if (run === undefined) return null;
    if (request.op === 'cancel') run.cancel();
    return run.view();
  }

  close(): void {
    for (const run of this.#runs) run.cancel();
  }
}

const MARK_ATTEMPT_MS = 3_000;

/** What whoever reads the node's log should see at once. */
function firstProblem({ shards, plan }: VerifyView): Readonly<Record<string, unknown>> {
  const [difference] = [...(plan?.differences ?? []), ...shards.flatMap((shard) => shard.differences)];
  const missed = shards.flatMap(({ id, replicas }) =>
    replicas.flatMap(({ node, state, detail }) => (state === 'read' ? [] : [`${id} on ${node}: ${detail}`])),
  );
  const [unread = plan?.unchecked[0]] = missed;
  return { ...(difference === undefined ? {} : { difference }), ...(unread === undefined ? {} : { unread }) };
}

function toResult(id: string, node: NodeId, view: VerifyView | null): Result<VerifyView> {
  if (view !== null) return { ok: true, value: view };
  return fail('not_found', `${node} knows no verification ${id}: it has started again since, or has forgotten it`);
}

/** Those whose records are read; with a plan, none but those that are named. */
function shardsToScan({ shards, plan }: VerifyRequest, map: ShardMap): Result<readonly GroupId[]> {
  const known = map.shards.map(({ id }) => id);
  if (shards.length === 0) return { ok: true, value: plan === null ? known : [] };
  const ids: GroupId[] = [];
  for (const name of shards) {
    const id = parseShardName(name);
    if (id === null || !known.includes(id)) return noShard(name, map);
    ids.push(id);
  }
  return { ok: true, value: ids };
}
