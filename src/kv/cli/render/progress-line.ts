/** A temporary status line on stderr, with an optional progress bar. Shown only on a terminal. */
import { info } from '../common/output.js';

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
