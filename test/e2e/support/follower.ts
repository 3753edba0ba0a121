/** Runs `quorate backup create --follow` as a process, and collects its points. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { until } from '../../../src/kv/chaos/support/until.ts';
import { PROGRAM } from './program.ts';

export interface ReportedPoint {
  readonly created: string;
  readonly restorable: boolean;
}

export function startFollower(target: string, env: NodeJS.ProcessEnv, ...flags: string[]) {
  const child = spawn(process.execPath, [PROGRAM, 'backup', 'create', target, '--follow', '-o', 'json', ...flags], {
    env,
  });
  const closed = once(child, 'close');
  let isClosed = false;
  child.once('close', () => (isClosed = true));
  const points: ReportedPoint[] = [];
  let log = '';
  child.stderr.on('data', (chunk) => (log += chunk));
  createInterface(child.stdout).on('line', (line) => {
    const event = JSON.parse(line);
    if (event.event === 'point') points.push(event);
  });
  const checkRunning = (): void => {
    if (child.exitCode !== null && !child.killed) throw new Error(`the backup has exited: ${log}`);
  };
  return {
    pid: child.pid!,
    points,
    log: () => log,
    /** Waits for a restorable point with all writes that have been acknowledged. Rejects if the process ends. */
    async next(): Promise<ReportedPoint> {
      const sinceMs = Date.now();
      const find = () => points.find(({ created, restorable }) => restorable && Date.parse(created) > sinceMs + 100);
      await until('a restore point', 180_000, async () => find() ?? isClosed);
      return find() ?? Promise.reject(new Error(`the backup has exited: ${log}`));
    },
    /** Resolves to the exit code. Rejects if the process had ended by itself. */
    async stop(signal: NodeJS.Signals = 'SIGKILL'): Promise<number | null> {
      checkRunning();
      child.kill(signal);
      return (await closed)[0];
    },
  };
}
