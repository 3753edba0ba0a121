/**
 * Follows a plan to its end: a bar per move on a terminal, a line per change of phase elsewhere. Watching changes nothing:
 * the plan goes on whether anybody looks or not.
 */
import type { PlanView, QuorateClient } from '../client/index.js';
import { CliError } from './common/errors.js';
import { info } from './common/output.js';
import { poll } from './common/poll.js';
import { type PlanProgress, planBars } from './render/plan-progress.js';
import { amountText, isFinished, rateAndEtaText } from './render/plan-status.js';

function lines(): PlanProgress {
  const phases = new Map<string, string>();
  let state = '';
  return {
    show(plan) {
      if (plan.state !== state) {
        state = plan.state;
        info(`plan ${plan.id} ${state}${plan.reason === undefined ? '' : `: ${plan.reason}`}`);
      }
      for (const move of plan.moves) {
        if (phases.get(move.id) === move.phase) continue;
        phases.set(move.id, move.phase);
        info(`${move.id} ${move.from}→${move.to} ${move.phase}: ${amountText(move)}, ${rateAndEtaText(move)}`);
      }
    },
    end() {},
  };
}

/** Resolves with the plan when it is over, whichever way. */
export async function watchPlan(client: QuorateClient, started: PlanView): Promise<PlanView> {
  if (process.stderr.isTTY && !isFinished(started)) {
    info("Ctrl-C ends the watching, not the plan; 'quorate reshard status --watch' looks on again");
  }
  const progress = process.stderr.isTTY ? await planBars(process.stderr) : lines();
  try {
    return await poll({
      initial: started,
      fetch: async () => {
        const plan = await client.planStatus(started.id);
        if (plan === null) throw new CliError(`plan ${started.id} is not known any more`);
        return plan;
      },
      isDone: isFinished,
      onUpdate: (plan) => progress.show(plan),
    });
  } finally {
    progress.end();
  }
}
