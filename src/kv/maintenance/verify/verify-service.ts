/**
 * Starts, shows, lists and cancels verifications. The node that starts a run coordinates it and is named in its id, so
 * other nodes can forward requests. Each node coordinates one run at a time and keeps recent results in memory.
 */

import * as z from 'zod';
import type { GroupId, NodeId } from '../../../raft/index.ts';
import { parseShardName, type ShardEntry, type ShardMap, type ShardPort } from '../../../shardctrl/index.ts';
import type {
  Result,
  VerifyRepair,
  VerifyRequest,
  VerifyRunsView,
  VerifySummary,
  VerifyView,
} from '../../api/index.ts';
import { fail } from '../../api/result.ts';
import type { Components } from '../../cluster/components.ts';
import { noShard } from '../../cluster/map/no-shard.ts';
import { shardMethods } from '../../cluster/replica/shard-methods.ts';
import { gather } from '../../cluster/rpc/gather.ts';
import { defineMethod, Method, type RequestOf } from '../../cluster/rpc/typed-rpc.ts';
import type { AuditedPlan } from './plan-verification.ts';
import { repairShard } from './repair.ts';
import { type ScanRequest, type ScanResponse, scanMethod } from './scan-schemas.ts';
import type { ShardResult } from './shard-result.ts';
import { ShardVerification, type ShardVerificationOptions } from './shard-verification.ts';
import { VerifyRun } from './verify-run.ts';

const MAX_RETAINED_RUNS = 20;
const LIST_TIMEOUT_MS = 1_000;
const CHECKPOINT_ATTEMPT_MS = 3_000;
const RECORD_TIMEOUT_MS = 5_000;
/** The rate suffices for about 1 TiB a day. The throttle lowers it if clients would notice. */
const SCHEDULED_TASK = { scheduled: true, records: true, gone: [], bytesPerS: 16 * 1024 * 1024, giveUpMs: 86_400_000 };
/** The coordinator's node id, followed by a random suffix. */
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

interface VerifyServiceOptions
  extends Components<'self' | 'clock' | 'random' | 'rpc' | 'maps' | 'controller' | 'shardClient' | 'isDown' | 'event'> {
  readonly shards: Pick<ShardPort, 'leftoverReplicas' | 'membership'>;
  readonly leaderOf: (shard: GroupId) => NodeId | null;
  readonly failed: (error: unknown) => void;
}

const CONTROLLER_UNAVAILABLE = fail(
  'unavailable',
  'the controller did not respond in time; it may have lost its quorum',
);

export class VerifyService {
  readonly #options: VerifyServiceOptions;
  /** Oldest first. */
  readonly #runs: VerifyRun[] = [];
  #starting = false;

  constructor(options: VerifyServiceOptions) {
    this.#options = options;
    options.rpc.serve(runMethod, (request) => this.#handle(request));
    options.rpc.serve(listMethod, () => this.#runs.map((run) => run.summary));
  }

  async start(request: VerifyRequest, timeoutMs: number): Promise<Result<VerifyView>> {
    const error = request.repair === true ? this.#options.maps.noMapError : null;
    if (error !== null) return { ok: false, error };
    const active = this.#runs.find((run) => !run.finished);
    if (active !== undefined || this.#starting) {
      const which = active === undefined ? 'starting' : active.id;
      return fail('conflict', `${this.#options.self} is already running a verification (${which})`);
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
    const { controller, shards: port } = this.#options;
    const run = new VerifyRun(spec, {
      ...this.#shardOptions,
      controller,
      repair: (shard, reports) => repairShard({ ...this.#options, map, corruptOnly: false }, shard, reports),
      record: (result) => this.#record(result),
      leftoverReplicas: (shard, members, limitMs) => port.leftoverReplicas(shard, members, limitMs),
    });
    return { ok: true, value: run };
  }

  get #shardOptions(): ShardVerificationOptions {
    const { clock, isDown } = this.#options;
    return {
      clock,
      isDown,
      send: (node, scan, limitMs) => this.#sendScan(node, scan, limitMs),
      proposeCheckpoint: (shard, checkpointId, limitMs) => this.#proposeCheckpoint(shard, checkpointId, limitMs),
    };
  }

  /** A run does not fail if the controller is unavailable: its requester still sees the result. */
  async #record(result: ShardResult): Promise<void> {
    await this.#options.controller.propose(result, RECORD_TIMEOUT_MS);
  }

  /** Creates the scheduled verification of a shard. It is not a run, so it is not listed and conflicts with none. */
  createScheduled({ id, members }: ShardEntry): ShardVerification {
    const nodes = members.map(({ node }) => node);
    const task = { ...SCHEDULED_TASK, shard: id, nodes, checkpointId: `${this.#newId()}/s${id}` };
    return new ShardVerification(task, this.#shardOptions);
  }

  /** Starts rebuilding a replica that the verification has proved corrupt. `map` is the one at its start. */
  rebuildCorrupt(map: ShardMap, { task, reports }: ShardVerification): Promise<VerifyRepair> {
    return repairShard({ ...this.#options, map, corruptOnly: true }, task.shard, reports);
  }

  #newId(): string {
    const { self, random } = this.#options;
    const name = Array.from({ length: 8 }, () => Math.floor(random.next() * 36).toString(36)).join('');
    return `${self}-${name}`;
  }

  async #loadPlan(id: string, timeoutMs: number): Promise<Result<AuditedPlan>> {
    const audit = await this.#options.controller.audit(id, timeoutMs);
    if (audit === null) return CONTROLLER_UNAVAILABLE;
    const { plan, map, running } = audit;
    if (plan === null || map === null) return fail('not_found', `plan ${id} not found`);
    if (plan.pruned) return fail('not_found', `the receipts of plan ${id} are no longer retained`);
    if (running !== null) {
      const detail = `plan ${running} is still running: receipts cannot be verified while slots are moving`;
      return fail('conflict', detail);
    }
    return { ok: true, value: { ...audit, plan, map } };
  }

  async #sendScan(node: NodeId, scan: ScanRequest, timeoutMs: number): Promise<ScanResponse | null> {
    const result = await this.#options.rpc.request(node, scanMethod, scan, timeoutMs);
    return result.kind === 'reply' ? result.value : null;
  }

  #proposeCheckpoint(shard: GroupId, checkpointId: string, timeoutMs: number): Promise<number> {
    const request = { kind: 'mark', shard, token: checkpointId } as const;
    return this.#options.shardClient.call(shard, shardMethods.mark, request, timeoutMs, CHECKPOINT_ATTEMPT_MS);
  }

  #logResult(run: VerifyRun): void {
    const { id, state, result } = run.summary;
    const level = result === 'differences' ? 'error' : result === 'clean' ? 'info' : 'warn';
    const first = firstProblem(run.view());
    this.#options.event(level, 'verification finished', { verification: id, state, result, ...first });
  }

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
    if (node === undefined) return fail('not_found', `verification ${id} not found`);
    if (node === self) return toResult(id, node, this.#handle(request));
    if (maps.map?.nodes.some((known) => known.id === node) !== true) {
      return fail('not_found', `${node}, which ran verification ${id}, is not in the cluster`);
    }
    const result = await rpc.request(node, runMethod, request, timeoutMs);
    if (result.kind !== 'reply') {
      return fail(
        'unavailable',
        `${node}, which runs verification ${id}, did not respond; if it has stopped, verify again`,
      );
    }
    return toResult(id, node, result.value);
  }

  /** Lists the runs of all nodes, newest first. */
  async list(timeoutMs: number): Promise<Result<VerifyRunsView>> {
    const { self, rpc, maps, isDown } = this.#options;
    const others = (maps.map?.nodes ?? []).map(({ id }) => id).filter((id) => id !== self);
    const limitMs = Math.min(LIST_TIMEOUT_MS, timeoutMs);
    const { replies, missing } = await gather(rpc, [self, ...others], listMethod, { op: 'list' }, limitMs, isDown);
    const runs = [...replies.values()].flat();
    runs.sort((a, b) => (a.started < b.started ? 1 : -1));
    return { ok: true, value: { runs, silent: missing.sort() } };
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

/** Log fields for the first difference and the first check that could not be performed. */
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
  return fail('not_found', `verification ${id} not found on ${node}: the node has restarted or discarded it`);
}

/** The shards whose records are scanned. Defaults to all shards, or to none when verifying a plan. */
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
