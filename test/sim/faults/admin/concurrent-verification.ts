/**
 * The `verify` fault: runs replica verification during other faults, with writes timed around its checkpoint. The
 * writes must be unaffected, and no false difference may be reported.
 */
import type { AdminService, VerifyRequest, VerifyView } from '../../../../src/kv/api/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { SLOT_COUNT, type SlotRanges } from '../../../../src/shardctrl/index.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';

export interface ConcurrentVerificationOptions {
  readonly scheduler: SimScheduler;
  readonly nodes: readonly SimNode[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  /** Makes clients write and read keys in these slots. */
  readonly write: (slots: SlotRanges) => void;
  readonly failed: (what: string) => void;
}

const REQUEST: VerifyRequest = { shards: [], plan: null, mib_per_s: 64, give_up_ms: 5_000 };
const TIMEOUT_MS = 3_000;
const POLL_MS = 250;
/** The checkpoint enters the log a few milliseconds after the request. */
const WRITES = 6;
const WRITES_WITHIN_MS = 15;
const EXPECTED_ERRORS: ReadonlySet<string> = new Set(['conflict', 'no_leader', 'not_found', 'unavailable']);

interface Verification {
  readonly node: SimNode;
  readonly id: string;
}

export class ConcurrentVerification {
  readonly #options: ConcurrentVerificationOptions;
  #ended = false;
  #run: Verification | null = null;

  constructor(options: ConcurrentVerificationOptions) {
    this.#options = options;
  }

  begin(): void {
    const { random, write, scheduler, nodes, trace } = this.#options;
    const node = random.pick(nodes);
    const shards = node.node?.maps.map?.shards.map(({ id }) => `s${id}`) ?? [];
    if (this.#run !== null || shards.length === 0) return;
    trace.add('nemesis', `request to ${node.id}: verify`);
    this.#request(node, (admin) =>
      admin.verify({ ...REQUEST, shards }, TIMEOUT_MS).then((result) => {
        if (result.ok) this.#follow(node, result.value.id);
        else if (!EXPECTED_ERRORS.has(result.error.code))
          this.#options.failed(`verification rejected with ${result.error.code}: ${result.error.detail}`);
      }),
    );
    for (let i = 0; i < WRITES; i++)
      scheduler.after(random.between(0, WRITES_WITHIN_MS), () => write([[0, SLOT_COUNT - 1]]));
  }

  /** The `scheduled_verify` fault: sets the shortest interval, or sometimes switches the schedule off. */
  changeSchedule(): void {
    const { random, nodes, trace } = this.#options;
    const [node, every] = [random.pick(nodes), random.chance(0.85) ? '10s' : null];
    trace.add('nemesis', `request to ${node.id}: verify every ${every}`);
    this.#request(node, async (admin) => void (await admin.changeSettings({ verify_every: every }, TIMEOUT_MS)));
  }

  #request(node: SimNode, call: (admin: AdminService) => Promise<void>): void {
    const admin = node.node?.admin;
    if (admin !== undefined) node.clock?.run(() => void call(admin));
  }

  #follow(node: SimNode, id: string): void {
    const run = { node, id };
    // Another verification may have started before this response arrived.
    if (this.#ended || this.#run !== null) return this.#cancel(run);
    this.#run = run;
    const poll = (): void => {
      if (this.#run !== run) return;
      const { node: process } = node;
      // A verification does not survive its process.
      if (process === null) this.#run = null;
      else
        this.#request(node, (admin) =>
          admin.verification({ id }, TIMEOUT_MS).then((result) => {
            if (result.ok && result.value.state === 'running') return;
            this.#run = null;
            if (result.ok) this.#check(result.value);
          }),
        );
      this.#options.scheduler.after(POLL_MS, poll);
    };
    this.#options.scheduler.after(POLL_MS, poll);
  }

  #check({ id, shards }: VerifyView): void {
    const hasDiskFault = (name: string): boolean =>
      this.#options.nodes.some((node) => node.id === name && node.diskFault !== 'none');
    for (const { id: shard, differences } of shards) {
      const mismatch = differences.find(({ nodes }) => !nodes.some(hasDiskFault));
      if (mismatch !== undefined)
        this.#options.failed(
          `verification ${id} of ${shard}: ${mismatch.kind} on ${mismatch.nodes}: ${mismatch.detail}`,
        );
    }
  }

  /** Cancels the running verification so that it cannot interfere with the final checks. */
  end(): void {
    this.#ended = true;
    const run = this.#run;
    this.#run = null;
    if (run !== null) this.#cancel(run);
  }

  #cancel({ node, id }: Verification): void {
    this.#request(node, (admin) => admin.cancelVerification({ id }, TIMEOUT_MS).then(() => undefined));
  }
}
