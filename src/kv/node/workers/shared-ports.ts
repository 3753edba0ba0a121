/**
 * Starts and stops listening on the ports that a node's workers share. `node:cluster` accepts the connections in the
 * supervisor, and passes them in turn to the workers that listen. Open connections are not affected.
 */
import type { Server } from 'node:net';
import { stopAccepting } from '../../../node-internals.ts';

export interface Port {
  readonly server: Server;
  listen(): Promise<unknown>;
}

export class SharedPorts {
  isListening = false;
  readonly #ports: readonly Port[];
  /** A server must not be closed while it is starting to listen, so changes take turns. */
  #lastChange: Promise<unknown> = Promise.resolve();
  #isFrozen = false;

  constructor(ports: readonly Port[]) {
    this.#ports = ports;
  }

  /** Rejects if a port cannot be opened. */
  set(listens: boolean): Promise<void> {
    const change = this.#lastChange.then(async () => {
      if (this.#isFrozen || listens === this.isListening) return;
      for (const { server, listen } of this.#ports) {
        if (listens) await listen();
        else stopAccepting(server, () => {});
      }
      this.isListening = listens;
    });
    this.#lastChange = change.catch(() => undefined);
    return change;
  }

  /** Ends all changes, so that the servers can be closed. */
  async freeze(): Promise<void> {
    this.#isFrozen = true;
    await this.#lastChange;
  }
}
