/** The supervisor's view of one worker: its process, the channel to it, and what it has last reported. */
import type { ChildProcess } from 'node:child_process';
import { isDeepStrictEqual } from 'node:util';
import { Channel } from '../../node/workers/channel.ts';
import type { Directive, SupervisorCalls, WorkerCalls, WorkerState } from '../../node/workers/protocol.ts';
import type { LimitedUsage } from '../../server/admission/sibling-usage.ts';
import type { NodeLogger } from '../../telemetry/logger.ts';
import { SupervisedProcess, type SupervisedProcessOptions } from '../common/supervised-process.ts';

/** A worker that runs confirms a request to stop within this time. */
const CONFIRM_MS = 2_000;

interface WorkerProcessOptions extends Pick<SupervisedProcessOptions, 'spawn' | 'onExit'> {
  readonly calls: Omit<SupervisorCalls, 'failed'>;
}

export class WorkerProcess {
  readonly process: SupervisedProcess;
  /** Null until the process has called `hello`. A message that is sent earlier would be lost. */
  channel: Channel<WorkerCalls, SupervisorCalls> | null = null;
  /** Null until the worker is open. */
  state: WorkerState | null = null;
  watches: LimitedUsage['watches'] = new Map();
  /** The fatal error that the running process has reported. */
  error: string | undefined;
  #directive: Directive | null = null;
  /** Resolves when the worker has confirmed the request to stop, or has exited. */
  #confirmation: Promise<unknown> | undefined;

  constructor({ spawn, onExit, calls }: WorkerProcessOptions) {
    const connect = (child: ChildProcess): ChildProcess => {
      this.error = undefined;
      const channel = new Channel<WorkerCalls, SupervisorCalls>(child, {
        ...calls,
        failed: (error) => {
          this.error = error;
        },
        hello: () => {
          this.channel = channel;
          const assignment = calls.hello();
          this.#directive = assignment.directive;
          return assignment;
        },
      });
      return child;
    };
    this.process = new SupervisedProcess({
      spawn: () => connect(spawn()),
      // Before its `hello`, a worker has opened nothing.
      requestStop: (child) => {
        if (this.channel === null) child.kill('SIGKILL');
        else this.#confirmation = this.channel.call('close');
      },
      onExit: (cause, delayMs) => {
        [this.channel, this.state, this.watches] = [null, null, new Map()];
        return onExit(cause, delayMs);
      },
    });
  }

  /** Requests a graceful shutdown, and kills the process after `graceMs`. */
  async stop(graceMs: number, log: NodeLogger, worker: number): Promise<void> {
    const stopped = this.process.stop(graceMs, (pid) =>
      log.error({ worker, pid, event: 'worker_killed' }, 'worker did not stop in time; killing it'),
    );
    const timer = setTimeout(
      () => log.warn({ worker, grace_ms: graceMs }, 'worker does not respond; waiting for it to stop'),
      CONFIRM_MS,
    );
    await Promise.race([this.#confirmation, stopped]);
    clearTimeout(timer);
    await stopped;
  }

  /** Sends the directive unless the worker already has it. */
  direct(directive: Directive): void {
    if (isDeepStrictEqual(directive, this.#directive)) return;
    this.#directive = directive;
    void this.channel?.call('direct', directive);
  }
}
