/** Opens real TCP transports on loopback. */
import {
  openTcpTransport,
  type TcpTransport,
  type TransportEvent,
  type TransportLimits,
} from '../../../src/raft/transport/index.ts';
import type { TransportIdentity, TransportWorld } from '../../contract/transport.contract.ts';
import { systemClock, systemRandom } from './system-clock.ts';

const POLL_MS = 2;
const TIMEOUT_MS = 20_000;

export async function until(condition: () => boolean, what = 'condition'): Promise<void> {
  const deadline = Date.now() + TIMEOUT_MS;
  while (!condition()) {
    if (Date.now() > deadline) throw new Error(`not reached in ${TIMEOUT_MS} ms: ${what}`);
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

export class TcpWorld implements TransportWorld {
  readonly opened: TcpTransport[] = [];
  readonly events: TransportEvent[] = [];
  readonly #limits: Partial<TransportLimits>;
  readonly #ports = new Map<string, number>();

  constructor(limits: Partial<TransportLimits> = {}) {
    this.#limits = limits;
  }

  /** A reopened node reuses its port. */
  async open(identity: TransportIdentity, over: Partial<TransportLimits> = {}): Promise<TcpTransport> {
    const { self, incarnation, clusterId, admit } = identity;
    const transport = await openTcpTransport({
      self,
      incarnation,
      clusterId,
      ...(admit === undefined ? {} : { admit }),
      listen: { host: '127.0.0.1', port: this.#ports.get(self) ?? 0 },
      clock: systemClock,
      random: systemRandom,
      limits: { ...this.#limits, ...over },
      onEvent: (event) => this.events.push(event),
    });
    this.#ports.set(self, transport.address.port);
    this.opened.push(transport);
    return transport;
  }

  address(node: string): string {
    const port = this.#ports.get(node);
    if (port === undefined) throw new Error(`${node} was never open`);
    return `127.0.0.1:${port}`;
  }

  until(condition: () => boolean): Promise<void> {
    return until(condition);
  }

  async close(): Promise<void> {
    await Promise.all(this.opened.map((transport) => transport.close()));
  }
}
