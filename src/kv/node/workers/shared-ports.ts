/**
 * Starts and stops listening on the ports that a node's workers share. `node:cluster` accepts the connections in the
 * supervisor, and passes them in turn to the workers that listen. Open connections are not affected.
 */

import type { Server } from 'node:net';
import { Mutex } from '../../../mutex.ts';
import { stopAccepting } from '../../../node-internals.ts';

export interface Port {
  readonly server: Server;
  listen(): Promise<unknown>;
}

export class SharedPorts {
  isListening = false;
  readonly #ports: readonly Port[];
  /** A server must not be closed while it is starting to listen, so changes take turns. */
  readonly #changes = new Mutex();
  #isFrozen = false;

  constructor(ports: readonly Port[]) {
    this.#ports = ports;
  }

  /** Rejects if a port cannot be opened. */
  set(listens: boolean): Promise<void> {
    return this.#changes.run(async () => {
      if (this.#isFrozen || listens === this.isListening) return;
      for (const { server, listen } of this.#ports) {
        if (listens) await listen();
        else stopAccepting(server, () => {});
      }
      this.isListening = listens;
    });
  }

  /** Ends all changes, so that the servers can be closed. */
  freeze(): Promise<void> {
    this.#isFrozen = true;
    return this.#changes.run(() => {});
  }
}
