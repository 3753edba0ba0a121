/** Progress bars and log lines of a running plan. */
import { Writable } from 'node:stream';
import { expect, onTestFinished, test, vi } from 'vitest';
import { planBars, planLog } from '../../../../src/kv/cli/render/plan-progress.ts';
import type { PlanMoveView, PlanView } from '../../../../src/kv/client/index.ts';

/** An 80x24 terminal that records its output. */
class Terminal extends Writable {
  readonly isTTY = true;
  readonly columns = 80;
  readonly rows = 24;
  text = '';

  override _write(chunk: Buffer, _encoding: BufferEncoding, done: () => void): void {
    this.text += String(chunk);
    done();
  }

  /** Number of lines that scrolled off the top. */
  get scrolled(): number {
    let [line, scrolled] = [0, 0];
    // biome-ignore lint/suspicious/noControlCharactersInRegex: what moves a terminal's cursor
    for (const [mark, up] of this.text.matchAll(/\n|\u001b\[([0-9]+)A/g)) {
      if (mark !== '\n') line = Math.max(0, line - Number(up));
      else if (line + 1 < this.rows) line++;
      else scrolled++;
    }
    return scrolled;
  }
}

const move = (number: number, phase: string): PlanMoveView => ({
  id: `m${number}`,
  slots: '0-99',
  slot_count: 100,
  from: 's1',
  to: `s${number + 1}`,
  method: 'copy',
  phase,
  keys: 123_456,
  bytes: 500 * 1024 ** 2,
  rate: 12_000,
  eta_ms: 250_000,
  pause_ms: null,
  checksum: null,
});

async function drawn(moves: (step: number) => PlanMoveView[]): Promise<Terminal> {
  const terminal = new Terminal();
  const progress = await planBars(terminal);
  for (let step = 0; step < 5; step++) {
    const plan: PlanView = { id: 'p1', state: 'running', created: '2026-12-23T00:00:00Z', moves: moves(step) };
    progress.show(plan);
    const { length } = terminal.text;
    await vi.waitUntil(() => terminal.text.length > length, 20_000);
  }
  progress.end();
  return terminal;
}

test('fits rate and ETA in 80 columns', { tags: 'slow' }, async () => {
  const { text } = await drawn(() => [move(1, 'moving')]);
  expect(text).toMatch(/m1 .* moving .*12000 keys\/s since start, ETA 4m10s/);
});

test('shows active moves without scrolling when not all fit', { tags: 'slow' }, async () => {
  const phase = (number: number, step: number) =>
    number < 30 + step ? 'done' : number === 30 + step ? 'moving' : 'waiting';
  const terminal = await drawn((step) => Array.from({ length: 60 }, (_, i) => move(i + 1, phase(i + 1, step))));
  expect(terminal.scrolled).toBe(0);
  expect(terminal.text).toMatch(/m34 .* moving/);
});

test('logs a move every five seconds while it advances', () => {
  onTestFinished(() => void vi.restoreAllMocks());
  const write = vi.spyOn(process.stderr, 'write').mockReturnValue(true);
  const now = vi.spyOn(performance, 'now');
  const log = planLog();
  for (let second = 0; second < 30; second++) {
    now.mockReturnValue(1_000 * second);
    const moves = [{ ...move(1, 'moving'), bytes: Math.min(second, 12) }];
    log.show({ id: 'p1', state: 'running', created: '2026-12-23T00:00:00Z', moves });
  }
  expect(write.mock.calls.join().match(/\d+ B/g)).toEqual(['0 B', '5 B', '10 B', '12 B']);
});
