/** The supervisor's view of one worker: its process, the channel to it, and what it has last reported. */
import type { ChildProcess } from 'node:child_process';
import { isDeepStrictEqual } from 'node:util';
import { Channel } from '../../node/workers/channel.ts';
import type { Directive, SupervisorCalls, WorkerCalls, WorkerState } from '../../node/workers/protocol.ts';
import type { LimitedUsage } from '../../server/admission/sibling-usage.ts';
import { SupervisedProcess, type SupervisedProcessOptions } from '../common/supervised-process.ts';

interface WorkerProcessOptions extends Pick<SupervisedProcessOptions, 'spawn' | 'onExit'> {
  readonly calls: SupervisorCalls;
}

export class WorkerProcess {
  readonly process: SupervisedProcess;
  /** Null until the process has called `hello`. A message that is sent earlier would be lost. */
  channel: Channel<WorkerCalls, SupervisorCalls> | null = null;
  /** Null until the worker is open. */
  state: WorkerState | null = null;
  watches: LimitedUsage['watches'] = new Map();
  #directive: Directive | null = null;

  constructor({ spawn, onExit, calls }: WorkerProcessOptions) {
    const connect = (child: ChildProcess): ChildProcess => {
      const channel = new Channel<WorkerCalls, SupervisorCalls>(child, {
        ...calls,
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
      requestStop: (child) => (this.channel === null ? child.kill('SIGKILL') : this.channel.call('close')),
      onExit: (cause, delayMs) => {
        [this.channel, this.state, this.watches] = [null, null, new Map()];
        return onExit(cause, delayMs);
      },
    });
  }

  /** Sends the directive unless the worker already has it. */
  direct(directive: Directive): void {
    if (isDeepStrictEqual(directive, this.#directive)) return;
    this.#directive = directive;
    void this.channel?.call('direct', directive);
  }
}
