/** Shows the progress of a running plan, as one bar per move or as log lines. */
import type { PlanMoveView, PlanView } from '../../client/index.ts';
import { info } from '../common/output.ts';
import { MAX_ROWS, replicaChangeLines } from './plan-preview.ts';
import { amountText, isFinished, movesDoneText, planStateText, rateAndEta } from './plan-status.ts';

export interface PlanProgress {
  show(plan: PlanView): void;
  end(): void;
}

/** `rows` is 0 or absent if the terminal does not report its size. */
export type BarStream = NodeJS.WritableStream & { readonly rows?: number };

const ROWS_DEFAULT = 24;
const LOG_INTERVAL_MS = 5_000;

const hasStarted = ({ phase }: PlanMoveView): boolean => phase !== 'waiting' && phase !== 'planned';

/** Estimates the progress of each move from the elapsed time and the controller's ETA. */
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
    // Never move a bar backwards.
    const percent = Math.min(99, Math.max(this.#shown.get(move.id) ?? 0, Math.floor(estimate)));
    this.#shown.set(move.id, percent);
    return percent;
  }
}

/** Selects up to `lines` moves, preferring active over waiting over finished ones. Keeps the plan's order. */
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
      barsize: 12,
      // These options leave the terminal modes unchanged, so Ctrl-C needs no handler.
      gracefulExit: false,
      linewrap: true,
      stream,
    },
    Presets.shades_classic,
  );
  // Lines that scroll off the screen cannot be redrawn. One row is reserved for the cursor.
  const screenLines = Math.max(1, (stream.rows || ROWS_DEFAULT) - 1);
  const estimator = new ProgressEstimator();
  const bars: ReturnType<typeof multi.create>[] = [];
  let replicaBar: (typeof bars)[number] | undefined;
  return {
    show(plan) {
      const changes = plan.replica_changes;
      if (changes !== undefined) {
        replicaBar ??= multi.create(
          changes.length,
          0,
          {},
          { format: 'replicas        {bar} {value} of {total} shards' },
        );
        replicaBar.update(changes.filter(({ phase }) => phase === 'done').length);
      }
      const lines = screenLines - (changes === undefined ? 0 : 1);
      if (bars.length === 0 && plan.moves.length > lines) {
        info(`${plan.moves.length} moves do not fit on the screen; showing active moves first`);
      }
      const percent = new Map(plan.moves.map((move) => [move, estimator.percentOf(move)]));
      visibleMoves(plan.moves, lines).forEach((move, line) => {
        const payload = {
          move: move.id.padEnd(4),
          way: `${move.from}→${move.to}`.padEnd(8),
          phase: move.phase.padEnd(8),
          // Rate and ETA come first, so that they survive truncation at 80 columns.
          numbers: [...rateAndEta(move), amountText(move)].join(', '),
        };
        bars[line] ??= multi.create(100, 0, payload);
        bars[line].update(percent.get(move) ?? 0, payload);
      });
    },
    end: () => multi.stop(),
  };
}

/** Prints a line per state or phase change, and at intervals while a move advances. Of a large plan, it prints only totals. For pipes and files. */
export function planLog(): PlanProgress {
  const logged = new Map<string, PlanMoveView & { atMs: number }>();
  let state = '';
  let replicaLines: readonly string[] = [];
  let summary = { text: '', atMs: Number.NEGATIVE_INFINITY };

  function logState(plan: PlanView): void {
    const previous = state;
    state = planStateText(plan);
    if (state !== previous) info(state);
  }

  function logMove(move: PlanMoveView): void {
    const last = logged.get(move.id);
    const atMs = performance.now();
    if (last?.phase === move.phase && (last.bytes === move.bytes || atMs - last.atMs < LOG_INTERVAL_MS)) return;
    logged.set(move.id, { ...move, atMs });
    info(`${move.id} ${move.from}→${move.to} ${move.phase}: ${[amountText(move), ...rateAndEta(move)].join(', ')}`);
  }

  function logEach(plan: PlanView): void {
    const previous = replicaLines;
    replicaLines = replicaChangeLines(plan);
    for (const [i, line] of replicaLines.entries()) if (line !== previous[i]) info(line);
    for (const move of plan.moves) logMove(move);
  }

  function logSummary(plan: PlanView): void {
    const changes = plan.replica_changes ?? [];
    const changed = `${changes.filter(({ phase }) => phase === 'done').length} of ${changes.length} replica changes done`;
    const text = [plan.moves.length > 0 && movesDoneText(plan), changes.length > 0 && changed]
      .filter(Boolean)
      .join(', ');
    const atMs = performance.now();
    if (text === summary.text || atMs - summary.atMs < LOG_INTERVAL_MS) return;
    summary = { text, atMs };
    info(text);
  }

  return {
    show(plan) {
      if (!isFinished(plan)) logState(plan);
      if (Math.max(plan.moves.length, plan.replica_changes?.length ?? 0) > MAX_ROWS) logSummary(plan);
      else logEach(plan);
      if (isFinished(plan)) logState(plan);
    },
    end() {},
  };
}
