/**
 * Controls a driver: a program in `drivers/` that runs commands with one of the clients.
 *
 * A driver reads one JSON object per line, `{id, command, ...}`, and runs the commands concurrently. It prints any number
 * of `{id, event}`, and then `{id, result}` or `{id, error}`. The command `cancel` stops the one with its id. In keys and
 * values, each character stands for one byte.
 */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { until } from '../support/local-cluster.ts';
import { WITH_LIBRARY } from './toolchains.ts';

export interface DriverConfig {
  readonly endpoints: readonly string[];
  readonly timeoutMs?: number;
  readonly tokenFile?: string;
  readonly caFile?: string;
}

export interface Running<Event> {
  readonly events: Event[];
  /** The result, or `{error}` with the error's code. */
  readonly ended: Promise<unknown>;
  cancel(): Promise<unknown>;
  /** Waits until the events satisfy a condition. */
  until(isReached: (events: Event[]) => boolean): Promise<void>;
}

export class DriverProcess {
  readonly #child: ChildProcessWithoutNullStreams;
  readonly #commands: { events: unknown[]; end: (result: unknown) => void }[] = [];
  /** Has the report if Go's race detector has ended the driver. */
  errorOutput = '';

  /** @param command the program and its arguments, given the configuration as JSON */
  constructor(command: (config: string) => string[], config: DriverConfig) {
    const [program, ...args] = command(JSON.stringify(config));
    this.#child = spawn(program!, args, { env: WITH_LIBRARY });
    this.#child.stderr.on('data', (text) => (this.errorOutput += text));
    this.#child.on('close', () => {
      for (const { end } of this.#commands) end({ error: `the driver has exited: ${this.errorOutput}` });
    });
    createInterface(this.#child.stdout).on('line', (line) => {
      const { id, ...reply } = JSON.parse(line);
      if ('event' in reply) this.#commands[id]!.events.push(reply.event);
      else this.#commands[id]!.end('error' in reply ? reply : reply.result);
    });
  }

  start<Event = unknown>(command: string, fields: object): Running<Event> {
    const { promise: ended, resolve } = Promise.withResolvers<unknown>();
    const events: Event[] = [];
    let ending: unknown = 'still running';
    void ended.then((result) => (ending = result));
    const id = this.#commands.push({ events, end: resolve }) - 1;
    const send = (message: object) => this.#child.stdin.write(`${JSON.stringify({ id, ...message })}\n`);
    send({ command, ...fields });
    return {
      events,
      ended,
      cancel() {
        send({ command: 'cancel' });
        return ended;
      },
      async until(isReached) {
        await until(`events of ${command}`, 60_000, async () => {
          if (isReached(events)) return true;
          throw new Error(JSON.stringify({ ending, last: events.slice(-5) }).slice(0, 1_000));
        });
      },
    };
  }

  call(command: string, fields: object): Promise<unknown> {
    return this.start(command, fields).ended;
  }

  /** Runs operations one after another, and returns their results or the first error. */
  steps(...steps: object[]): Promise<unknown> {
    return this.call('steps', { steps });
  }

  kill(): void {
    this.#child.kill('SIGKILL');
  }
}
