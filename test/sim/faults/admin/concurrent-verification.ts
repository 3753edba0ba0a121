/**
 * The `verify` fault: runs replica verification during other faults, with writes timed around its checkpoint. The
 * writes must be unaffected, and no false difference may be reported.
 */
import type { AdminService, VerifyRequest, VerifyView } from '../../../../src/kv/api/index.js';
import { SLOT_COUNT, type SlotRanges } from '../../../../src/shardctrl/index.js';
import type { SimScheduler } from '../../../support/clock.js';
import type { SimRandom } from '../../../support/random.js';
import type { SimNode } from '../../cluster/sim-node.js';
import type { Trace } from '../../common/trace.js';

export interface AuditorOptions {
  readonly scheduler: SimScheduler;
  readonly nodes: readonly SimNode[];
  readonly random: SimRandom;
  readonly trace: Trace;
  /** Makes clients write and read keys in these slots. */
  readonly renew: (slots: SlotRanges) => void;
  readonly failed: (what: string) => void;
}

const REQUEST: VerifyRequest = { shards: [], plan: null, mib_per_s: 64, give_up_ms: 5_000 };
const TIMEOUT_MS = 3_000;
const LOOK_MS = 250;
/** The checkpoint enters the log a few milliseconds after the request. */
const WRITES = 6;
const WRITES_WITHIN_MS = 15;
const EXPECTED: ReadonlySet<string> = new Set(['conflict', 'no_leader', 'not_found', 'unavailable']);

interface Run {
  readonly node: SimNode;
  readonly id: string;
}

export class Auditor {
  readonly #options: AuditorOptions;
  #ended = false;
  #run: Run | null = null;

  constructor(options: AuditorOptions) {
    this.#options = options;
  }

  begin(): void {
    const { random, renew, scheduler, nodes, trace } = this.#options;
    const node = random.pick(nodes);
    const shards = node.node?.maps.map?.shards.map(({ id }) => `s${id}`) ?? [];
    if (this.#run !== null || shards.length === 0) return;
    trace.add('nemesis', `request to ${node.id}: verify`);
    this.#ask(node, (admin) =>
      admin.verify({ ...REQUEST, shards }, TIMEOUT_MS).then((answer) => {
        if (answer.ok) this.#follow(node, answer.value.id);
        else if (!EXPECTED.has(answer.error.code))
          this.#options.failed(`verification rejected with ${answer.error.code}: ${answer.error.detail}`);
      }),
    );
    for (let i = 0; i < WRITES; i++)
      scheduler.after(random.between(0, WRITES_WITHIN_MS), () => renew([[0, SLOT_COUNT - 1]]));
  }

  #ask(node: SimNode, call: (admin: AdminService) => Promise<void>): void {
    const admin = node.node?.admin;
    if (admin !== undefined) node.clock?.run(() => void call(admin));
  }

  #follow(node: SimNode, id: string): void {
    const run = { node, id };
    // Another verification may have started before this response arrived.
    if (this.#ended || this.#run !== null) return this.#cancel(run);
    this.#run = run;
    const look = (): void => {
      if (this.#run !== run) return;
      const { node: life } = node;
      // A verification does not survive its process.
      if (life === null) this.#run = null;
      else
        this.#ask(node, (admin) =>
          admin.verification({ id }, TIMEOUT_MS).then((answer) => {
            if (answer.ok && answer.value.state === 'running') return;
            this.#run = null;
            if (answer.ok) this.#judge(answer.value);
          }),
        );
      this.#options.scheduler.after(LOOK_MS, look);
    };
    this.#options.scheduler.after(LOOK_MS, look);
  }

  #judge({ id, shards }: VerifyView): void {
    const isHarmed = (name: string): boolean =>
      this.#options.nodes.some((node) => node.id === name && node.harm !== 'none');
    for (const { id: shard, differences } of shards) {
      const odd = differences.find(({ nodes }) => !nodes.some(isHarmed));
      if (odd !== undefined)
        this.#options.failed(`verification ${id} of ${shard}: ${odd.kind} on ${odd.nodes}: ${odd.detail}`);
    }
  }

  /** Cancels the running verification so that it cannot interfere with the final checks. */
  end(): void {
    this.#ended = true;
    const run = this.#run;
    this.#run = null;
    if (run !== null) this.#cancel(run);
  }

  #cancel({ node, id }: Run): void {
    this.#ask(node, (admin) => admin.cancelVerification({ id }, TIMEOUT_MS).then(() => undefined));
  }
}
