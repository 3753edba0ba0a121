/**
 * Runs the recovery from a lost majority on the node that received the request. It stores nothing itself: every run
 * starts from a survey, so an interrupted one can be repeated on any node. See docs/design/recovery.md.
 */

import { generationOf, type NodeId } from '../../../raft/index.ts';
import {
  activeLevel,
  encodeControllerCommand,
  isRecovering,
  isRestoring,
  REVISIONS_PER_MS,
  type ShardMap,
} from '../../../shardctrl/index.ts';
import type { RecoveryView } from '../../api/index.ts';
import { fail, ok, type Result } from '../../api/result.ts';
import type { Components } from '../../cluster/components.ts';
import { encodeCommand } from '../../storage/store/index.ts';
import { readCommitEvidence } from './commit-evidence.ts';
import { planTransactions } from './doubtful-transactions.ts';
import { Obstacle } from './obstacle.ts';
import { assignSlots, type Shard } from './ownership.ts';
import { closingMap, openingMap, vanishedShards } from './recovered-map.ts';
import { type Assessment, confirmationCode, recoveryView } from './recovery-view.ts';
import type { Survey } from './survey.ts';
import { SurvivorClient } from './survivor-client.ts';

type CoordinatorOptions = Components<'clock' | 'rpc' | 'clusterClock' | 'event'>;

/** Returns the preview unless `confirm` is given. Fails with `outcome_unknown` if the recovery stops halfway. */
export async function recover(
  options: CoordinatorOptions,
  { lost, confirm }: { readonly lost: readonly NodeId[]; readonly confirm?: string },
  timeoutMs: number,
  isCancelled?: () => boolean,
): Promise<Result<RecoveryView>> {
  // Once it has begun, the controller is suspended until the recovery ends. It therefore continues without its client.
  const mayStop = (): boolean => !recovery.hasBegun && isCancelled?.() === true;
  const recovery: Recovery = new Recovery(
    options,
    new SurvivorClient(options.clock, options.rpc, lost, timeoutMs, mayStop),
  );
  try {
    return ok(await recovery.run(confirm));
  } catch (error) {
    if (!(error instanceof Obstacle)) throw error;
    if (!recovery.hasBegun) return fail(error.code, error.message);
    return fail('outcome_unknown', `the recovery is incomplete and must be run again: ${error.message}`);
  }
}

const allIntact = ({ controller, shards }: Survey): boolean =>
  [controller, ...shards].every(({ state }) => state === 'intact');

const isNeeded = ({ survey }: Assessment): boolean => isRecovering(survey.map) || !allIntact(survey);

class Recovery {
  readonly #options: CoordinatorOptions;
  readonly #client: SurvivorClient;
  /** 0 until the first change is attempted. */
  #generation = 0;

  constructor(options: CoordinatorOptions, client: SurvivorClient) {
    this.#options = options;
    this.#client = client;
  }

  get hasBegun(): boolean {
    return this.#generation > 0;
  }

  async run(confirm: string | undefined): Promise<RecoveryView> {
    const { event } = this.#options;
    const client = this.#client;
    const preview = await client.withSurvey((survey) => this.#assess(survey));
    const { lost, map, controller } = preview.survey;
    if (!isNeeded(preview)) return recoveryView('not_needed', preview, this.#options.clusterClock);
    if (isRestoring(map)) throw new Obstacle('conflict', 'a restore is unfinished; repeat it on a new cluster');
    if (confirm === undefined) return recoveryView('preview', preview, this.#options.clusterClock);

    await client.withSurvey((survey) => this.#begin(survey, preview, confirm));
    const final = await client.withSurvey(async (survey) => {
      // Only the controller has changed so far, so the shards must still be as confirmed.
      const confirmed = { ...survey, controller };
      checkConfirmed(confirmed, confirm);
      await this.#stopMoves(survey);
      return this.#assess(confirmed, preview.shards);
    });
    const report = recoveryView('recovered', final, this.#options.clusterClock);
    // Logged first: the next step destroys the evidence, and the response may never arrive.
    const transactions = report.transactions.map(({ keys: _, ...transaction }) => transaction);
    event('warn', 'recovering from a lost majority', {
      lost,
      groups: report.groups,
      slots: report.slots,
      transactions,
    });
    await client.withSurvey((survey) => this.#reassign(survey, final));
    await client.withSurvey((survey) => this.#end(survey, final));
    event('warn', 'recovered from a lost majority', { lost });
    return report;
  }

  async #assess(survey: Survey, unsealed?: readonly Shard[]): Promise<Assessment> {
    const shards = await Promise.all(survey.shards.map((shard) => this.#client.contents(shard)));
    const ownership = assignSlots(shards, survey.map);
    const evidence = await readCommitEvidence(this.#client, shards, unsealed ?? shards, survey);
    return { survey, shards, ownership, transactions: planTransactions(shards, ownership, evidence) };
  }

  /** Fences the lost nodes and suspends the controller, after reviving it if necessary. */
  async #begin(survey: Survey, { ownership }: Assessment, confirm: string): Promise<void> {
    checkConfirmed(survey, confirm);
    const { controller, shards, retired } = survey;
    const used = [controller, ...shards].map(({ lastIndex }) => generationOf(lastIndex));
    const generation = Math.max(survey.map?.recovery?.generation ?? 0, ...used) + 1;
    this.#generation = generation;
    const step = controller.state === 'intact' ? 'begin' : 'force';
    const map = openingMap(survey, ownership, generation);
    const command = encodeControllerCommand({ kind: 'recover', step, generation, map, retired }, this.#nowMs());
    if (step === 'begin') await this.#client.propose(controller, command);
    else await this.#client.force(controller, generation, [command]);
  }

  /** Afterwards no shard gains or deletes a copy of a slot, so they can be read one by one. */
  async #stopMoves(survey: Survey): Promise<void> {
    const command = encodeCommand({ kind: 'fence_moves', move: this.#fenced(survey).move }, 0);
    await Promise.all(
      survey.shards.map(async (shard) => {
        if (shard.state === 'intact') await this.#client.propose(shard, command);
        if (shard.state === 'forced') await this.#client.seal(shard);
      }),
    );
  }

  /** A forced log begins with the assignment, so its shard never serves a slot that it had given away. */
  async #reassign(survey: Survey, { shards, ownership, transactions }: Assessment): Promise<void> {
    const { map, move } = this.#fenced(survey);
    const { clock, clusterClock } = this.#options;
    // Revisions must exceed all that the lost nodes issued, so the latest of all clocks counts.
    const latestMs = Math.max(clock.wallMs(), clusterClock.unixMs(), ...shards.map(({ clockMs }) => clockMs));
    const revision = Math.max(latestMs * REVISIONS_PER_MS, ...shards.map((shard) => shard.revision));
    const setLevel = encodeCommand({ kind: 'set_level', level: activeLevel(map) }, 0);
    const leaderOf = (shard: Shard) => survey.shards.find(({ group }) => group === shard.group) ?? shard;
    const finishesOf = ({ group }: Shard): Uint8Array[] =>
      transactions.finishes.flatMap(({ shard, command }) => (shard === group ? [encodeCommand(command, 0)] : []));
    // A forced home that has lost a decision answers "aborted", so no part may be left to ask it.
    const intact = shards.filter(({ state }) => state === 'intact');
    await Promise.all(
      intact.flatMap((shard) => finishesOf(shard).map((each) => this.#client.propose(leaderOf(shard), each))),
    );
    await Promise.all(
      shards.map((shard) => {
        const forced = shard.state !== 'intact';
        const slots = ownership.slots.get(shard.group)!;
        const command = encodeCommand({ kind: 'reassign', move, revision, forced, slots }, 0);
        if (forced) return this.#client.force(shard, this.#generation, [setLevel, ...finishesOf(shard), command]);
        return this.#client.propose(leaderOf(shard), command);
      }),
    );
  }

  async #end(survey: Survey, { shards, ownership }: Assessment): Promise<void> {
    const generation = this.#generation;
    // An earlier attempt succeeded, but its response was lost.
    if (survey.map?.recovery?.generation === generation && !isRecovering(survey.map)) return;
    // A shard that was blank may have forked since. It has missed the recovery, and so is left out.
    const recovered = { ...survey, shards: survey.shards.filter(({ group }) => ownership.slots.has(group)) };
    if (!allIntact(recovered)) throw new Obstacle('unavailable', 'another group has lost its majority');
    const opening = this.#fenced(survey).map;
    const map = closingMap(opening, recovered, ownership);
    const command = {
      kind: 'recover',
      step: 'end',
      generation,
      map,
      retired: vanishedShards(shards, opening),
    } as const;
    await this.#client.propose(survey.controller, encodeControllerCommand(command, this.#nowMs()));
  }

  /** Returns this run's opening map and fencing token, once every survivor has that map and rejects the lost nodes. */
  #fenced({ map, reports }: Survey): { map: ShardMap; move: number } {
    const move = map?.recovery?.generation === this.#generation ? map.recovery.fence : null;
    if (map === null || move === null) throw new Obstacle('conflict', 'another recovery has started');
    const behind = reports.find((report) => report.map?.epoch !== map.epoch);
    if (behind !== undefined) throw new Obstacle('unavailable', `${behind.node.id} has not received the new shard map`);
    return { map, move };
  }

  /** A restarted survivor may have no peer to confirm its time. A timestamp of 0 leaves the controller's clock as it is. */
  #nowMs(): number {
    const { clusterClock } = this.#options;
    return clusterClock.hasTime ? clusterClock.nowMs() : 0;
  }
}

function checkConfirmed(survey: Survey, confirm: string): void {
  if (confirm === confirmationCode(survey)) return;
  throw new Obstacle('conflict', 'confirm: the code is wrong, or the preview has changed', { isFinal: true });
}
