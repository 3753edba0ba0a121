/**
 * Follows a plan to its end: a bar per move on a terminal, a line per change of phase elsewhere. Watching changes nothing:
 * the plan goes on whether anybody looks or not.
 */
import type { PlanView, QuorateClient } from '../client/index.js';
import { CliError } from './cli-error.js';
import { follow } from './follow.js';
import { say } from './output.js';
import { type PlanProgress, planBars } from './plan-bars.js';
import { amountText, isOver, paceText } from './plan-report.js';

function lines(): PlanProgress {
  const phases = new Map<string, string>();
  let state = '';
  return {
    show(plan) {
      if (plan.state !== state) {
        state = plan.state;
        say(`plan ${plan.id} ${state}${plan.reason === undefined ? '' : `: ${plan.reason}`}`);
      }
      for (const move of plan.moves) {
        if (phases.get(move.id) === move.phase) continue;
        phases.set(move.id, move.phase);
        say(`${move.id} ${move.from}→${move.to} ${move.phase}: ${amountText(move)}, ${paceText(move)}`);
      }
    },
    end() {},
  };
}

/** Resolves with the plan when it is over, whichever way. */
export async function watchPlan(client: QuorateClient, started: PlanView): Promise<PlanView> {
  if (process.stderr.isTTY && !isOver(started)) {
    say("Ctrl-C ends the watching, not the plan; 'quorate reshard status --watch' looks on again");
  }
  const progress = process.stderr.isTTY ? await planBars(process.stderr) : lines();
  try {
    return await follow({
      first: started,
      ask: async () => {
        const plan = await client.planStatus(started.id);
        if (plan === null) throw new CliError(`plan ${started.id} is not known any more`);
        return plan;
      },
      over: isOver,
      show: (plan) => progress.show(plan),
    });
  } finally {
    progress.end();
  }
}
