/** Finds the worker processes of a node, which only its supervisor has started. */
import { readFileSync } from 'node:fs';

/** Returns the pid of each running worker by its number. Empty for a node that is one process. */
export function workerPidsIn(log: string): Map<number, number> {
  const pids = new Map<number, number>();
  for (const [line] of log.matchAll(/^\{.*"event":"worker_(?:started|exited|removed)".*\}$/gm)) {
    const { worker, pid } = JSON.parse(line) as { worker: number; pid?: number };
    if (pid === undefined) pids.delete(worker);
    else pids.set(worker, pid);
  }
  return pids;
}

/** Returns false if the process no longer exists. A negative pid stands for a process group. */
export function signalProcess(pid: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(pid, signal);
  } catch {
    return false;
  }
}

/** True once the process has closed its files. An orphan stays a zombie until init reaps it, which not every init does. */
export function hasEnded(pid: number): boolean {
  try {
    return /^State:\s+Z.*^Threads:\s+1$/ms.test(readFileSync(`/proc/${pid}/status`, 'utf8'));
  } catch {
    return !signalProcess(pid, 0);
  }
}
