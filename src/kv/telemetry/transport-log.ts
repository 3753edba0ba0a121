/** Logs the events of the peer transport. They explain why a peer is unreachable; `HealthObserver` logs that it is. */
import type { TransportEvent } from '../../raft/index.ts';
import type { NodeLogger } from './logger.ts';

/** Connections break at every restart. The other events need an operator. */
const LINES: Record<TransportEvent['name'], readonly [level: 'info' | 'warn', text: string]> = {
  inbound_broken: ['info', 'closed a connection from'],
  outbound_broken: ['info', 'lost the connection to'],
  inbound_refused: ['warn', 'rejected a connection from'],
  outbound_refused: ['warn', 'handshake failed with'],
  frame_too_large: ['warn', 'dropped an oversized message to'],
  listener: ['warn', 'cannot accept a peer connection from'],
};

export function logTransportEvent(log: NodeLogger, { name, node, remote, reason }: TransportEvent): void {
  const [level, text] = LINES[name];
  log[level]({ event: name, peer: node, remote, reason }, `${text} ${node ?? (remote || 'an unknown address')}`);
}
