/** The TCP transport between nodes, and the wire format of Raft messages. */

export * from './certificates.js';
export { type Admission, decodeHello, HandshakeReader, type Identity, removalRejection } from './handshake.js';
export { DEFAULT_LIMITS, type TransportEvent, type TransportLimits } from './link-context.js';
export { decodeMessages, encodeMessages, type GroupMessage } from './message-codec.js';
export type { TransportTls } from './peer-tls.js';
export { openTcpTransport, type TcpTransport, type TcpTransportOptions } from './tcp-transport.js';
