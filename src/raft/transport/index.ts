/** The TCP transport between nodes, and the wire format of Raft messages. */

export * from './certificates.ts';
export { type Admission, decodeHello, HandshakeReader, type Identity, removalRejection } from './handshake.ts';
export { DEFAULT_LIMITS, type TransportEvent, type TransportLimits } from './link-context.ts';
export { decodeMessages, encodeMessages, type GroupMessage } from './message-codec.ts';
export type { TransportTls } from './peer-tls.ts';
export { openTcpTransport, type TcpTransport, type TcpTransportOptions } from './tcp-transport.ts';
export { FrameParser } from './wire-frame.ts';
