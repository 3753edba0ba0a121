/**
 * Looks for peers where the configuration says they are, as long as nobody here knows who leads the controller: a cluster that was
 * stopped may have been started at other addresses, of which the map cannot know before its members have found each other.
 */
import type { Clock, NodeId, Timer, Transport } from '../../raft/index.js';
import type { AddressBook } from './address-book.js';

const EVERY_MS = 2_000;

export interface SeekerOptions {
  /** `host:port`. */
  readonly addresses: readonly string[];
  readonly clock: Clock;
  readonly transport: Transport;
  readonly book: AddressBook;
  readonly isLost: () => boolean;
  /** It says hello, and so where it is: other names of its place are no news. */
  readonly isHeard: (node: NodeId) => boolean;
  readonly failed: (error: unknown) => void;
}

export class Seeker {
  readonly #options: SeekerOptions;
  #timer: Timer | null = null;
  #closed = false;

  constructor(options: SeekerOptions) {
    this.#options = options;
    if (options.addresses.length > 0) this.#later();
  }

  #later(): void {
    this.#timer = this.#options.clock.after(EVERY_MS, () => {
      if (this.#closed) return;
      if (this.#options.isLost()) this.#seek();
      this.#later();
    });
  }

  #seek(): void {
    const { addresses, transport, book, isHeard, failed } = this.#options;
    // Also where somebody is known to be: the same addresses may have been dealt out differently.
    for (const address of addresses) {
      transport.discover(address).then((found) => {
        if (found !== null && !this.#closed && !isHeard(found.node)) book.sighted(found, address);
      }, failed);
    }
  }

  close(): void {
    this.#closed = true;
    this.#timer?.cancel();
  }
}
