/** Calls functions in the process at the other end of an IPC channel, and serves that process's calls. */

type Message =
  | { readonly id: number; readonly name: string; readonly argument: unknown }
  | { readonly id: number; readonly result: unknown };

/** A child process, or `process` in the child. */
export interface Endpoint {
  send?(message: object, callback: (error: Error | null) => void): unknown;
  on(event: 'message', listener: (message: Message) => void): unknown;
  on(event: 'disconnect', listener: () => void): unknown;
}

type Calls<T> = { [Name in keyof T]: (argument: never) => unknown };
type ResultOf<Call extends (argument: never) => unknown> = Promise<Awaited<ReturnType<Call>> | null>;

export class Channel<Remote extends Calls<Remote>, Local extends Calls<Local>> {
  readonly #endpoint: Endpoint;
  readonly #pending = new Map<number, (result: unknown) => void>();
  #lastId = 0;
  #overdueCalls = 0;

  constructor(endpoint: Endpoint, local: Local) {
    this.#endpoint = endpoint;
    endpoint.on('message', async (message) => {
      if (!('name' in message)) return this.#settle(message.id, message.result);
      const result = await local[message.name as keyof Local](message.argument as never);
      endpoint.send!({ id: message.id, result }, () => {});
    });
    endpoint.on('disconnect', () => {
      for (const id of this.#pending.keys()) this.#settle(id, null);
    });
  }

  #settle(id: number, result: unknown): void {
    this.#pending.get(id)?.(result);
    this.#pending.delete(id);
  }

  /** Resolves to null if the other process exits first. Never rejects. */
  call<Name extends keyof Remote>(name: Name, ...[argument]: Parameters<Remote[Name]>): ResultOf<Remote[Name]> {
    const id = ++this.#lastId;
    const { promise, resolve } = Promise.withResolvers<unknown>();
    this.#pending.set(id, resolve);
    this.#endpoint.send!({ id, name, argument }, (error) => error && this.#settle(id, null));
    return promise as ResultOf<Remote[Name]>;
  }

  /**
   * Like `call`, but resolves to null after `timeoutMs`. Until the late response has arrived, further calls resolve to
   * null at once. A stuck process thus delays only one caller, and its queue does not grow.
   */
  callWithin<Name extends keyof Remote>(
    timeoutMs: number,
    name: Name,
    ...args: Parameters<Remote[Name]>
  ): ResultOf<Remote[Name]> {
    if (this.#overdueCalls > 0) return Promise.resolve(null);
    return new Promise((resolve) => {
      let isOverdue = false;
      const timer = setTimeout(() => {
        isOverdue = true;
        this.#overdueCalls++;
        resolve(null);
      }, timeoutMs);
      void this.call(name, ...args).then((result) => {
        clearTimeout(timer);
        if (isOverdue) this.#overdueCalls--;
        resolve(result);
      });
    });
  }
}
