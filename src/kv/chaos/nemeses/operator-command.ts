/** Injects and heals a fault on an existing cluster with the operator's own shell commands. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, closeSync, openSync } from 'node:fs';
import { sleep } from '../support/sleep.ts';
import { canStop } from './aim.ts';
import { type ClusterContext, drawVictims, type Nemesis } from './nemesis.ts';

const WAIT_MS = 2_000;
const COMMAND_LIMIT_MS = 300_000;
/** Long enough for the other nodes to elect new leaders. */
const HOLD_MS = { min: 3_000, max: 6_000 } as const;

export interface OperatorCommands {
  readonly fault: string;
  readonly heal: string;
}

/** Runs a command with its output in `logFile`. Returns why it has failed, or null. */
async function run(command: string, node: string, logFile: string): Promise<string | null> {
  appendFileSync(logFile, `$ CHAOS_NODE=${node}; ${command}\n`);
  const log = openSync(logFile, 'a');
  const child = spawn(command, {
    shell: true,
    // Ctrl-C must not interrupt the command that heals the cluster.
    detached: process.platform !== 'win32',
    // Not a pipe, which a node that the command starts in the background would inherit and lose when the run ends.
    stdio: ['ignore', log, log],
    env: { ...process.env, CHAOS_NODE: node },
    timeout: COMMAND_LIMIT_MS,
    killSignal: 'SIGKILL',
  });
  closeSync(log);
  const [code, signal] = await once(child, 'exit');
  return code === 0 ? null : `${signal === null ? `exited with ${code}` : `was ended by ${signal}`}; see ${logFile}`;
}

/** @param onActive called with the node before each fault, and with null once that is healed */
export const operatorCommand = (
  { fault, heal }: OperatorCommands,
  logFile: string,
  onActive: (node: string | null) => void,
): Nemesis<ClusterContext> => ({
  name: 'command',
  description: 'the commands of --fault and --heal',
  needs: [],
  async inject(context) {
    const { monitor, journal, random } = context;
    const nodes = monitor.view?.nodes ?? [];
    const node = drawVictims(
      context,
      nodes.map(({ id }) => id),
    )[0];
    // The command may ignore $CHAOS_NODE, so every node must be back from the previous fault.
    const unhealthy = nodes.filter(({ state }) => state !== 'healthy').map(({ id, state }) => `${id} is ${state}`);
    if (node === undefined || unhealthy.length > 0 || !(await canStop(context, node))) {
      journal.progress(`the next fault waits: ${unhealthy.join(', ') || `the cluster cannot do without ${node} now`}`);
      await sleep(WAIT_MS, context.signal);
      return null;
    }
    const beganMs = journal.now();
    onActive(node);
    const failure = await run(fault, node, logFile);
    if (failure !== null) journal.crash(`the command of --fault ${failure}`);
    return {
      what: fault.includes('CHAOS_NODE') ? `${fault} (CHAOS_NODE=${node})` : fault,
      beganMs,
      holdMs: random.between(HOLD_MS.min, HOLD_MS.max),
      async heal() {
        const failure = await run(heal, node, logFile);
        if (failure === null) onActive(null);
        else journal.crash(`the command of --heal ${failure}`);
      },
    };
  },
});
