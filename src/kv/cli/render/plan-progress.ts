/** A plan on a terminal: a bar per move, with its rate and how long it will take. */
import type { PlanMoveView, PlanView } from '../../client/index.js';
import { info } from '../common/output.js';
import { amountText, rateAndEtaText } from './plan-status.js';

export interface PlanProgress {
  show(plan: PlanView): void;
  end(): void;
}

/** What bars need of a terminal. 0: it does not tell its size. */
export type BarStream = NodeJS.WritableStream & { readonly rows?: number };

const ROWS_DEFAULT = 24;

const hasStarted = ({ phase }: PlanMoveView): boolean => phase !== 'waiting' && phase !== 'planned';

/** How far moves are, in percent: what has passed against what the controller says is left. */
class ProgressEstimator {
  readonly #sinceMs = new Map<string, number>();
  readonly #shown = new Map<string, number>();

  percentOf(move: PlanMoveView): number {
    if (move.phase === 'done') return 100;
    const nowMs = performance.now();
    const sinceMs = this.#sinceMs.get(move.id) ?? nowMs;
    if (hasStarted(move)) this.#sinceMs.set(move.id, sinceMs);
    const elapsedMs = nowMs - sinceMs;
    const estimate =
      move.phase === 'purging' ? 99 : move.eta_ms === null ? 0 : (100 * elapsedMs) / (elapsedMs + move.eta_ms + 1);
    // An estimate may fall, a bar never does.
    const percent = Math.min(99, Math.max(this.#shown.get(move.id) ?? 0, Math.floor(estimate)));
    this.#shown.set(move.id, percent);
    return percent;
  }
}

/** What is most worth a line: moves under way, then those to come, then those that are done. In the order of the plan. */
function visibleMoves(moves: readonly PlanMoveView[], lines: number): readonly PlanMoveView[] {
  const rank = (move: PlanMoveView): number => (move.phase === 'done' ? 2 : hasStarted(move) ? 0 : 1);
  const chosen = new Set([...moves].sort((a, b) => rank(a) - rank(b)).slice(0, lines));
  return moves.filter((move) => chosen.has(move));
}

export async function planBars(stream: BarStream): Promise<PlanProgress> {
  const { MultiBar, Presets } = (await import('cli-progress')).default;
  const multi = new MultiBar(
    {
      format: '{move}  {way}  {bar} {percentage}%  {phase}  {numbers}',
      barsize: 24,
      // Nothing of the terminal has to be restored, and so Ctrl-C need not be caught but ends the watching.
      gracefulExit: false,
      linewrap: true,
      stream,
    },
    Presets.shades_classic,
  );
  // Bars are drawn over the last ones: a line that has left the screen cannot be, and all would scroll by, for ever. One is the cursor's.
  const lines = Math.max(1, (stream.rows || ROWS_DEFAULT) - 1);
  const estimator = new ProgressEstimator();
  const bars: ReturnType<typeof multi.create>[] = [];
  return {
    show(plan) {
      if (bars.length === 0 && plan.moves.length > lines) {
        info(`${plan.moves.length} moves, more than this terminal has lines: those under way are shown first`);
      }
      const percent = new Map(plan.moves.map((move) => [move, estimator.percentOf(move)]));
      visibleMoves(plan.moves, lines).forEach((move, line) => {
        const payload = {
          move: move.id.padEnd(4),
          way: `${move.from}→${move.to}`.padEnd(8),
          phase: move.phase.padEnd(8),
          // What a line has no room for is cut off: in 80 columns rate and ETA are there, which nothing else tells.
          numbers: `${rateAndEtaText(move)}, ${amountText(move)}`,
        };
        bars[line] ??= multi.create(100, 0, payload);
        bars[line].update(percent.get(move) ?? 0, payload);
      });
    },
    end: () => multi.stop(),
  };
}

/** Prints one line per state or phase change. For output that is not a terminal. */
export function planLog(): PlanProgress {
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
