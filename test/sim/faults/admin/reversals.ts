/** The `reversal` fault: undoes plans, and cancels drains and membership changes, at random moments. */
import type { AdminService, Result } from '../../../../src/kv/api/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { shardName } from '../../../../src/shardctrl/index.ts';
import { newestMap } from '../../cluster/newest-map.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';
import { EXPECTED_PLAN_ERRORS } from './expected-errors.ts';
import type { PendingCalls } from './pending-calls.ts';

export interface ReversalsOptions {
  readonly nodes: readonly SimNode[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly failed: (what: string) => void;
  readonly calls: PendingCalls;
}

const TIMEOUT_MS = 5_000;
/** There may have been no plan yet, and the cluster may be in the middle of a rolling upgrade. */
const EXPECTED_ERRORS: ReadonlySet<string> = new Set([...EXPECTED_PLAN_ERRORS, 'not_found', 'upgrade_required']);

export function reverseSomething(options: ReversalsOptions): void {
  const { nodes, random } = options;
  const map = newestMap(nodes);
  const [draining] = map?.draining ?? [];
  const changing = map?.shards.find(({ joining }) => joining.length > 0);
  if (draining !== undefined && random.chance(0.5)) {
    request(options, `cancel the drain of ${draining}`, (admin) => admin.cancelDrain({ id: draining }, TIMEOUT_MS));
  } else if (changing !== undefined && random.chance(0.3)) {
    const id = shardName(changing.id);
    request(options, `cancel the change of ${id}`, (admin) => admin.cancelMemberChange({ id }, TIMEOUT_MS));
  } else {
    const method = random.pick(['auto', 'copy'] as const);
    const plansBack = random.pick([0, 0, 1, 2, 5]);
    request(options, `undo the last ${plansBack + 1} plans`, async (admin) => {
      const latest = await admin.latestPlan({}, TIMEOUT_MS);
      if (!latest.ok) return latest;
      const { id } = latest.value.history!.slice(0, plansBack + 1).at(-1)!;
      return admin.undoPlan({ id, method, max_pause_ms: TIMEOUT_MS, dry_run: false }, TIMEOUT_MS);
    });
  }
}

function request(
  options: ReversalsOptions,
  what: string,
  call: (admin: AdminService) => Promise<Result<unknown>>,
): void {
  const { nodes, random, trace, failed, calls } = options;
  const node = random.pick(nodes);
  const admin = node.node?.admin;
  if (admin === undefined) return;
  trace.add('nemesis', `request to ${node.id}: ${what}`);
  node.clock?.run(() => {
    void calls.track(call(admin), 2 * TIMEOUT_MS).then((result) => {
      trace.add('nemesis', result.ok ? `accepted: ${what}` : `rejected: ${result.error.code}`);
      if (!result.ok && !EXPECTED_ERRORS.has(result.error.code))
        failed(`${what} rejected with ${result.error.code}: ${result.error.detail}`);
    });
  });
}
