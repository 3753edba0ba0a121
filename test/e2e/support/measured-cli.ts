/** Runs the built CLI, and measures its time and peak memory. */
import { runCli } from '../../kv/cli/run-cli.ts';

/** `maxRSS` of `resourceUsage` would include the memory of the parent process at the time of the fork. */
const PRINT_PEAK = `process.on('exit', () => console.error(
  /VmHWM:\\s*(\\d+)/.exec(process.getBuiltinModule('fs').readFileSync('/proc/self/status', 'latin1'))[1]))`;

/** Rejects if the command fails. */
export async function measureCli(args: readonly string[], env: NodeJS.ProcessEnv) {
  const startMs = performance.now();
  const NODE_OPTIONS = `--import=data:text/javascript,${encodeURIComponent(PRINT_PEAK)}`;
  const { exit, out, err } = await runCli(args, { env: { ...env, NODE_OPTIONS } });
  if (exit !== 0) throw new Error(`quorate ${args.join(' ')} has failed: ${err}`);
  return { out, err, elapsedMs: performance.now() - startMs, peakBytes: 1024 * Number(err.trim().split('\n').at(-1)) };
}
