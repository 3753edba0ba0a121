/**
 * Completes the two-phase commits that a crash, a leader change or a lost message left unfinished. It runs periodically
 * on the leader of each shard, which can have two roles:
 *
 * - As the *home*, whose log decides a transaction, the shard aborts the undecided attempts that have lost their
 *   coordinator. It also resends its decisions, and deletes each decision once all participants have confirmed it.
 * - As a *participant*, which has locked keys for an attempt (a *prepared part*), the shard asks the home for the
 *   outcome if the locks have become old.
 */
import type { LedShard, MaintenanceTask } from '../../cluster/tasks/shard-maintenance.ts';
import type { Prepared, TxnId } from '../../storage/store/index.ts';
import type { Coordinator } from './coordinator.ts';
import { finishCommand } from './finisher.ts';
import type { CommitServices } from './transaction.ts';

/** How long a participant holds a lock before it asks the home for the outcome, and between further requests. */
const RESOLVE_AFTER_MS = 1_000;

export class RecoveryTask implements MaintenanceTask {
  readonly #options: CommitServices;
  readonly #coordinator: Coordinator;
  /** The monotonic time at which to ask the home about each prepared part. Infinity while a request is in flight. */
  readonly #resolveAtMs = new WeakMap<Prepared, number>();
  /** Total number of prepared parts finished after asking their home. */
  recovered = 0;

  constructor(options: CommitServices, coordinator: Coordinator) {
    this.#coordinator = coordinator;
    this.#options = options;
  }

  isDue({ machine }: LedShard): boolean {
    return machine.txns.bytes > 0;
  }

  /** Starts calls to other shards but does not await them, so that an unreachable shard delays no other transaction. */
  async run(shard: LedShard): Promise<void> {
    const { participant, finisher } = this.#options;
    const { txns } = shard.machine;
    for (const prepared of txns.allPrepared()) this.#resolveIfOld(shard, prepared);
    const proposals: Promise<unknown>[] = [];
    const delivered: TxnId[] = [];
    for (const { id, decision } of txns.allRecords()) {
      if (this.#coordinator.isRunning(id)) continue;
      // Only a coordinator can decide an attempt, and this attempt has none any more. `txn_resolve` aborts it.
      if (decision === null) proposals.push(participant.release(shard.replica, { kind: 'txn_resolve', id }));
      else if (finisher.commit(id, decision)) delivered.push(id);
    }
    if (delivered.length > 0) proposals.push(shard.propose({ kind: 'txn_forget', ids: delivered }));
    await Promise.all(proposals);
  }

  /** Asks the home about a part that this leader has seen for `RESOLVE_AFTER_MS`, with one request at a time. */
  #resolveIfOld(shard: LedShard, prepared: Prepared): void {
    const { clock, failed } = this.#options;
    const postpone = (): void => void this.#resolveAtMs.set(prepared, clock.monotonicMs() + RESOLVE_AFTER_MS);
    const atMs = this.#resolveAtMs.get(prepared);
    if (atMs === undefined) return postpone();
    if (atMs > clock.monotonicMs()) return;
    this.#resolveAtMs.set(prepared, Number.POSITIVE_INFINITY);
    this.#resolve(shard, prepared.id).catch(failed).finally(postpone);
  }

  async #resolve(shard: LedShard, id: TxnId): Promise<void> {
    const { maps, remote, participant } = this.#options;
    // A home that a reshard has removed (retired) cannot be asked. It retired only after every participant had
    // confirmed all of its decisions. So a part that is still prepared did not commit, and is aborted.
    const outcome = maps.retired.includes(id.home) ? null : await remote.send(id.home, { kind: 'txn_resolve', id });
    // Without a response from the home, the locks must stay: the transaction may have committed on other shards.
    if (outcome !== null && outcome.kind !== 'resolved') return;
    const { kind } = await participant.release(shard.replica, finishCommand(id, outcome?.decision ?? null, shard.id));
    if (kind === 'ok') this.recovered++;
  }
}
