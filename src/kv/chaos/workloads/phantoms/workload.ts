/** Rounds of concurrent transactions that compare a range, while other requests insert and delete keys in it. */

import { SeededRandom } from '../../../../seeded-random.ts';
import type { QuorateClient } from '../../../client/index.ts';
import { jsonOf } from '../../support/raw-http.ts';
import {
  type Call,
  type CheckEnvironment,
  type Checker,
  checkErrorCode,
  type Environment,
  evidenceOf,
  logEvent,
  UPGRADE_REQUIRED,
} from '../calls.ts';
import { sendPlain } from '../plain-http.ts';
import type { Workload, WorkloadContext, WorkloadRun } from '../workload.ts';
import { checkRound, type Operation, type Result } from './history.ts';
import { type ListRequest, Round } from './round.ts';

interface RoundEnd {
  readonly kind: 'event';
  readonly round: number;
}

/** A round has about twenty requests, so a pause after it leaves room for the other workloads. */
const PAUSE_MS = 300;
const FINAL_ATTEMPTS = 5;

/** @param movingTag a hash tag, with its braces, whose slot is often moved */
export function phantoms(env: Environment, list: ListRequest, movingTag: string): WorkloadRun {
  const clients = new Set<QuorateClient>();
  let rounds = 0;
  let lastFailure: Call | undefined;
  const logging: Environment = {
    ...env,
    log(call) {
      if (call.outcome !== 'committed') lastFailure = call;
      env.log(call);
    },
  };

  async function inRound(random: SeededRandom, play: (round: Round) => Promise<boolean>): Promise<boolean> {
    const round = ++rounds;
    const tag = random.chance(0.4) ? movingTag : `{${random.int(0, 99)}}`;
    const isComplete = await play(new Round(logging, list, random, round, tag));
    logEvent<RoundEnd>(env, `end of round ${round}`, {}, { kind: 'event', round });
    return isComplete;
  }

  /** An actor stops at its first failure, which bounds the duration of a round and its number of unknown outcomes. */
  async function race(round: Round, client: QuorateClient, random: SeededRandom): Promise<boolean> {
    const anyClient = (): QuorateClient => random.pick([client, ...clients]);
    if (random.chance(0.3)) return round.insertUnderLocks(anyClient);
    const startMs = env.now();
    if (!(await round.probe(client))) return false;
    // The probe shows how long a commit takes at present. Changes are spread over the time that the transactions need.
    const commitMs = Math.min(env.now() - startMs, PAUSE_MS);
    if (!(await round.fill(client))) return false;
    const comparisons = Array.from({ length: random.int(2, 4) }, () => round.compare(anyClient()));
    const changes = Array.from({ length: random.int(1, 2) }, async () => {
      await env.sleep(random.between(0, 2 * commitMs));
      return round.change(anyClient());
    });
    const isComplete = (await Promise.all([...comparisons, ...changes])).every(Boolean);
    return (await round.readAll(client)) && isComplete;
  }

  return {
    async step(client, random) {
      clients.add(client);
      await inRound(random, (round) => race(round, client, random));
      await env.sleep(PAUSE_MS);
    },
    /** A cluster that rejects every comparison violates nothing, so two must succeed after the faults. */
    async finish(client) {
      const random = new SeededRandom(`${env.prefix}final round`);
      const play = async (round: Round): Promise<boolean> => (await round.probe(client)) && round.compare(client);
      for (let attempt = 1; !(await inRound(random, play)); attempt++) {
        if (attempt === FINAL_ATTEMPTS) throw new Error(`${lastFailure?.name} failed: ${lastFailure?.error}`);
        await env.sleep(PAUSE_MS);
      }
    },
  };
}

export function phantomsChecker(env: CheckEnvironment): Checker {
  const rounds = new Map<number, Call<Result, Operation>[]>();
  return {
    observe(call: Call<Result, Operation | RoundEnd>) {
      // `transact` gives up with `precondition_failed` if it has met conflicts until its timeout.
      checkErrorCode(env, call, [UPGRADE_REQUIRED, 'precondition_failed']);
      const { kind, round } = call.input!;
      const calls = rounds.get(round) ?? [];
      if (kind === 'operation') return void rounds.set(round, [...calls, call as Call<Result, Operation>]);
      rounds.delete(round);
      const conflicting = checkRound(calls);
      if (conflicting === null) return;
      const lines = conflicting.map(({ name, outcome, result }) => `${name}: ${JSON.stringify(result) ?? outcome}`);
      env.fail(`no serial order explains round ${round}:\n  ${lines.join('\n  ')}`, evidenceOf(conflicting));
    },
    finish() {},
  };
}

const listsOf =
  (context: WorkloadContext): ListRequest =>
  async (query, random) => {
    const endpoint = random.pick(context.currentEndpoints());
    return jsonOf(await sendPlain(context, context.name, endpoint, { method: 'GET', path: '/v1/kv', query }));
  };

export const PHANTOMS: Workload = {
  name: 'phantoms',
  description:
    'transactions that compare ranges, during inserts and deletes; the history must be strictly serializable',
  isUnmeasured: true,
  start: (context) => phantoms(context, listsOf(context), context.movingTag),
  checker: phantomsChecker,
};
