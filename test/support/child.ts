/** A child process whose output is collected. It is killed when the current test ends. */
import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, onTestFinished } from 'vitest';
import { cleanEnvironment } from '../kv/cli/run-cli.ts';

export class Child {
  out = '';
  err = '';
  readonly process: ChildProcess;
  /** Resolves once all output has been read: to the exit code, or to null if a signal ended the process. */
  readonly exited: Promise<number | null>;

  constructor(command: string, args: readonly string[], options: SpawnOptions = {}) {
    this.process = spawn(command, args, { env: cleanEnvironment(), ...options });
    this.process.stdout?.on('data', (chunk) => (this.out += chunk));
    this.process.stderr?.on('data', (chunk) => (this.err += chunk));
    this.exited = new Promise((resolve) => this.process.once('close', resolve));
    onTestFinished(async () => void (await this.end('SIGKILL')));
  }

  /** Waits for the text on stdout or stderr. Fails if the process exits without printing it. */
  async prints(text: string): Promise<void> {
    const hasExited = () => Promise.race([this.exited.then(() => true), sleep(20, false)]);
    while (!(this.out + this.err).includes(text)) if (await hasExited()) break;
    expect(this.out + this.err).toContain(text);
  }

  /** Signals the process if it is still running, and returns `exited`. */
  end(signal: NodeJS.Signals = 'SIGTERM'): Promise<number | null> {
    this.process.kill(signal);
    return this.exited;
  }
}
