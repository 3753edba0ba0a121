/** Runs the transport contract against the simulated network and TCP. */

import type { Transport } from '../../src/raft/index.ts';
import { SeededRandom } from '../../src/seeded-random.ts';
import { TcpWorld } from '../raft/transport/tcp-world.ts';
import { SimClock, SimScheduler } from '../support/clock.ts';
import { SimNetwork } from '../support/network.ts';
import { SimTransport } from '../support/transport/sim-transport.ts';
import { type TransportIdentity, type TransportWorld, transportContract } from './transport.contract.ts';

class SimWorld implements TransportWorld {
  readonly #scheduler = new SimScheduler();
  readonly #network = new SimNetwork(this.#scheduler, new SeededRandom(7));
  readonly #opened: Transport[] = [];

  async open(identity: TransportIdentity): Promise<Transport> {
    const clock = new SimClock(this.#scheduler);
    const transport = new SimTransport(this.#network, { ...identity, address: this.address(identity.self), clock });
    this.#opened.push(transport);
    return transport;
  }

  address(node: string): string {
    return `sim:${node}`;
  }

  async until(condition: () => boolean): Promise<void> {
    const reached = await this.#scheduler.runWhile(() => !condition(), this.#scheduler.nowMs + 60_000);
    if (!reached) throw new Error('not reached in a minute of simulated time');
  }

  async close(): Promise<void> {
    for (const transport of this.#opened) await transport.close();
  }
}

transportContract('simulated network', async () => new SimWorld());

transportContract('TCP on loopback', async () => new TcpWorld());
