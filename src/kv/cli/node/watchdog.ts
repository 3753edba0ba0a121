/**
 * Ends a node whose disk or event loop hangs. It uses SIGKILL, because `process.exit` waits for all threads, including
 * one that is stuck in a system call. PID 1 cannot kill itself, so a node never runs as that process; see pid-1.ts.
 */
import { Worker } from 'node:worker_threads';

const MIN_BEAT_MS = 250;
const BEATS_PER_TIMEOUT = 20;
/** A blocked process that still uses this share of a processor is computing, and not waiting for its disk. */
const MIN_BUSY_SHARE = 0.1;

export const killProcess = (): void => void process.kill(process.pid, 'SIGKILL');

/**
 * Counts its own waits instead of reading a clock, so that a pause of the whole process does not count. It kills the
 * process first if the message cannot be written, as when stderr is on the same disk.
 */
const WATCHDOG = `
const { beats, limit, beatMs, message } = require('node:worker_threads').workerData;
const sleep = (ms) => Atomics.wait(beats, 1, 0, ms);
let usage = process.cpuUsage();
for (let missed = 0; missed < limit; sleep(beatMs)) {
  missed = Atomics.exchange(beats, 0, 0) === 0 ? missed + 1 : 0;
  // Only the second half is measured, because other threads finish their work during the first.
  if (missed <= limit / 2) usage = process.cpuUsage();
}
const isBusy = process.cpuUsage(usage).user / 1000 > ${MIN_BUSY_SHARE} * beatMs * limit / 2;
const cause = isBusy ? ' by a computation; please report this bug' : ', probably by a stalled disk';
require('node:fs').write(2, message + cause + '\\n', () => {});
sleep(${MIN_BEAT_MS});
process.kill(process.pid, 'SIGKILL');
`;

/**
 * Kills the process if its event loop is blocked for `timeoutMs`. A few rare disk operations, such as saving
 * `node.json`, run on the event loop, and the node cannot notice by itself that one of them hangs.
 */
export function startWatchdog(node: string, timeoutMs: number): void {
  const beats = new Int32Array(new SharedArrayBuffer(8));
  const message = `quorate: node ${node} failed: blocked for ${timeoutMs} ms`;
  const beatMs = Math.max(MIN_BEAT_MS, timeoutMs / BEATS_PER_TIMEOUT);
  const workerData = { beats, limit: timeoutMs / beatMs, beatMs, message };
  setInterval(() => Atomics.store(beats, 0, 1), beatMs).unref();
  // Without the watchdog, for lack of threads or descriptors, the node still works.
  new Worker(WATCHDOG, { eval: true, workerData, execArgv: [] }).on('error', () => undefined).unref();
}
