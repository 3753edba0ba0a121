/** Shows progress on stderr. A temporary status line, with an optional bar, appears only on a terminal. */
import { info } from '../common/output.ts';
import { percentText, plural } from './format.ts';

export interface ProgressLine {
  /** `done` ranges from 0 to `total`. */
  show(text: string, done?: number): void;
  /** Prints a permanent line, even without a terminal. */
  note(line: string): void;
  end(): void;
}

const NONE: ProgressLine = { show() {}, note: info, end() {} };

/** Pass null for text without a bar. */
export async function progressLine(total: number | null): Promise<ProgressLine> {
  if (process.stderr.isTTY !== true) return NONE;
  const { Presets, SingleBar } = (await import('cli-progress')).default;
  const bar = new SingleBar(
    {
      format: total === null ? '{text}' : '{bar} {text}',
      barsize: 24,
      clearOnComplete: true,
      // These options leave the terminal modes unchanged, so Ctrl-C needs no handler.
      gracefulExit: false,
      linewrap: true,
      stream: process.stderr,
    },
    Presets.shades_classic,
  );
  let shown = { text: '', done: 0 };
  const start = (): void => bar.start(Math.max(1, total ?? 1), shown.done, { text: shown.text });
  start();
  return {
    show(text, done = 0) {
      shown = { text, done };
      bar.update(done, { text });
    },
    note(line) {
      bar.stop();
      info(line);
      start();
    },
    end: () => bar.stop(),
  };
}

const PROGRESS_INTERVAL_MS = { terminal: 1_000, log: 5_000 } as const;
const FIRST_LOG_LINE_MS = 2_000;
/** Work with fewer steps is small, and slow only if it has to wait. It should print nothing but its result or error. */
const MIN_LOGGED_STEPS = 10;

/** Runs `work` with a status line. Without a terminal, slow work prints its status as a line every few seconds. */
export async function withStatus<T>(
  total: number | null,
  work: (show: ProgressLine['show']) => Promise<T>,
): Promise<T> {
  const line = await progressLine(total);
  let dueMs = performance.now() + FIRST_LOG_LINE_MS;
  let steps = 0;
  const log = (text: string): void => {
    if (++steps < MIN_LOGGED_STEPS || performance.now() < dueMs) return;
    dueMs = performance.now() + PROGRESS_INTERVAL_MS.log;
    info(text);
  };
  return work(line === NONE ? log : line.show).finally(() => line.end());
}

/** Shows the highest share, from 0 to 1, that `work` has reported as completed. */
export function withProgress<T>(label: string, work: (report: (share: number) => void) => Promise<T>): Promise<T> {
  let done = 0;
  return withStatus(1, (show) =>
    work((share) => {
      done = Math.max(done, share);
      show(`${label}: ${percentText(done)}`, done);
    }),
  );
}

/** Erases the status line until its next update, so that a line of output can take its place. */
export function clearProgress(): void {
  if (process.stderr.isTTY && process.stdout.isTTY) process.stderr.write('\r\x1b[K');
}

/**
 * Runs `work`, and shows the number of keys that it has reported at intervals, so a quick command shows nothing.
 * Without a terminal, each update is a line of its own.
 * @param verb such as `deleted`
 */
export async function withKeyProgress<T>(verb: string, work: (report: (keys: number) => void) => Promise<T>) {
  const line = await progressLine(null);
  const [show, intervalMs] =
    line === NONE ? [info, PROGRESS_INTERVAL_MS.log] : [line.show, PROGRESS_INTERVAL_MS.terminal];
  let total = 0;
  // A command that is only waiting for an unavailable cluster should print nothing but its error.
  const timer = setInterval(() => total > 0 && show(`${plural(total, 'key')} ${verb} so far`), intervalMs);
  try {
    return await work((keys) => {
      total = keys;
    });
  } finally {
    clearInterval(timer);
    line.end();
  }
}
