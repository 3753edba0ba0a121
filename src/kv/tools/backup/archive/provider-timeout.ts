/** Limits how long a provider of AWS credentials may take. The SDK has no timeout for a `credential_process`. */
import { AsyncLocalStorage } from 'node:async_hooks';
import type { ChildProcess } from 'node:child_process';
import { subscribe } from 'node:diagnostics_channel';

/** Leaves a person time to unlock a password manager or touch a security key. */
const TIMEOUT_MS = 60_000;

/** The processes that the current call has started. The SDK does not expose them. */
const started = new AsyncLocalStorage<ChildProcess[]>();
subscribe('child_process', (message) => started.getStore()?.push((message as { process: ChildProcess }).process));

/** On a timeout, rejects and kills the provider's processes, which would otherwise keep the command from exiting. */
export function withProviderTimeout<T>(provide: () => Promise<T>): Promise<T> {
  const children: ChildProcess[] = [];
  const { promise: timeout, reject } = Promise.withResolvers<never>();
  const timer = setTimeout(() => {
    reject(new Error(`no response within ${TIMEOUT_MS / 1_000} s`));
    for (const child of children) {
      child.kill('SIGKILL');
      // The child is a shell, and a program that it has started keeps the pipes open.
      for (const pipe of child.stdio) pipe?.destroy();
    }
  }, TIMEOUT_MS);
  return Promise.race([started.run(children, provide), timeout]).finally(() => clearTimeout(timer));
}
