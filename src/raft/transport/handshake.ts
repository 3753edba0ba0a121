/**
 * The connection handshake. The dialler sends a hello, the listener responds, and each checks the other's identity.
 *
 *   message  = 'QRTM' version:u16 length:u16 crc:u32 body:byte*length     crc is CRC32C of the body
 *   hello    = clusterId:str node:str incarnation:str target:str          an empty clusterId or target is null
 *   response = rejection:u8 detail:str clusterId:str node:str incarnation:str maxFrameBytes:u32
 *   str      = length:u16 utf8*length
 *
 * The first twelve bytes are fixed across protocol versions, so that a mismatch can be reported. A hello without a
 * target is a discovery probe: it passes the same checks, and the connection closes after the response.
 *
 * A node without a cluster id matches any cluster, which is safe because it has no replicas. Once it joins, its
 * connections are rechecked before the next frame (`clusterIdStillMatches`).
 */
import { crc32c } from 'node:zlib';
import type { ByteReader } from '../byte-reader.ts';
import type { NodeId } from '../core/index.ts';
import type { PeerRejection, Removal } from '../ports.ts';
import { frameReader, MalformedFrame } from './malformed-frame.ts';
import { decodeDetail, describeRemoval, encodeDetail } from './removal-codec.ts';

/** Nodes of different versions do not connect. Version 1 is that of the releases 0.1.0 and 0.2.0. */
export const PROTOCOL_VERSION = 2;

const MAGIC = Buffer.from('QRTM');
const HEADER_BYTES = 12;
const MAX_BODY_BYTES = 4096;

export interface Identity {
  readonly clusterId: string | null;
  readonly node: NodeId;
  readonly incarnation: string;
}

export interface Hello extends Identity {
  /** The node the dialler expects, or null for discovery. */
  readonly target: NodeId | null;
}

/** Reasons to reject a handshake. The wire code is the position plus one. */
export const REJECTIONS = [
  'wrong_cluster',
  'wrong_incarnation',
  'wrong_node',
  'unknown_version',
  // Only with a `Removal`. An outdated node (release 0.4.0 or older) takes any other detail for its permanent removal.
  'not_admitted',
  'duplicate',
] as const;
type RejectionName = (typeof REJECTIONS)[number];

export interface Rejection {
  readonly name: RejectionName;
  readonly detail: string;
  readonly removal?: Removal;
}

/** Whether a listener accepts a peer. Null accepts it. */
export type Admission = Rejection | null;

export interface HelloResponse extends Identity {
  readonly rejection: Rejection | null;
  /** The largest frame that the listener accepts. */
  readonly maxFrameBytes: number;
}

export function formatRejection(rejection: Rejection): string {
  return `${rejection.name}: ${rejection.detail}`;
}

/** Returns the rejection that tells `node` of a removal. */
export function removalRejection(node: NodeId, removal: Removal): Rejection {
  const name = removal.code === 'id_free' ? 'wrong_incarnation' : 'not_admitted';
  return { name, detail: describeRemoval(node, removal), removal };
}

/** Returns the event for a dialler. `listener` is given if it has sent the rejection, and not if the dialler rejects it. */
export function rejectedEvent(rejection: Rejection, listener?: Pick<Identity, 'clusterId'>): PeerRejection {
  const event = { kind: 'rejected', reason: formatRejection(rejection), removal: rejection.removal } as const;
  if (rejection.name !== 'wrong_incarnation') return event;
  return { ...event, wiped: listener === undefined ? 'peer' : 'self', idTakenIn: listener?.clusterId ?? undefined };
}

// ---- Checks

/** Returns the reason to reject `peer`, or null. Used by both sides. */
export function checkIdentity(self: Identity, peer: Identity, expectedIncarnation: string | null): Rejection | null {
  if (!clusterIdsMatch(self.clusterId, peer.clusterId)) {
    return {
      name: 'wrong_cluster',
      detail: `${peer.node} belongs to cluster ${peer.clusterId}, ${self.node} to ${self.clusterId}`,
    };
  }
  if (expectedIncarnation !== null && peer.incarnation !== expectedIncarnation) {
    return {
      name: 'wrong_incarnation',
      detail:
        `${peer.node} has incarnation ${peer.incarnation}, ${self.node} expects ${expectedIncarnation}: ` +
        'its data directory was replaced',
    };
  }
  return null;
}

/** The listener's checks. `admit` also sees peers with an unexpected incarnation, which may be replacements. */
export function checkInbound(
  self: Identity,
  peer: Identity,
  expectedIncarnation: string | null,
  admit: (peer: Identity) => Admission,
): Rejection | null {
  const admission = clusterIdsMatch(self.clusterId, peer.clusterId) ? admit(peer) : null;
  return admission ?? checkIdentity(self, peer, expectedIncarnation);
}

/** Returns a rejection if the dialler expected a different node. */
export function checkTarget(self: NodeId, target: NodeId | null): Rejection | null {
  return target === null || target === self
    ? null
    : { name: 'wrong_node', detail: `expected ${target}, reached ${self}` };
}

/** A null id matches any cluster. */
function clusterIdsMatch(a: string | null, b: string | null): boolean {
  return a === null || b === null || a === b;
}

/** True if a connection opened under cluster id `own` is still valid now that this node's id is `now`. */
export function clusterIdStillMatches(own: string | null, peer: string | null, now: string | null): boolean {
  return own === now || peer === now;
}

// ---- Codec

export function encodeHello(hello: Hello): Buffer {
  return encodeHandshake([
    text(hello.clusterId ?? ''),
    text(hello.node),
    text(hello.incarnation),
    text(hello.target ?? ''),
  ]);
}

export function encodeHelloResponse(response: HelloResponse): Buffer {
  const code = response.rejection === null ? 0 : 1 + REJECTIONS.indexOf(response.rejection.name);
  const limit = Buffer.alloc(4);
  limit.writeUInt32LE(response.maxFrameBytes);
  return encodeHandshake([
    Buffer.from([code]),
    text(encodeDetail(response.rejection?.detail ?? '', response.rejection?.removal)),
    text(response.clusterId ?? ''),
    text(response.node),
    text(response.incarnation),
    limit,
  ]);
}

function encodeHandshake(fields: readonly Buffer[]): Buffer {
  const body = Buffer.concat(fields);
  if (body.length > MAX_BODY_BYTES) throw new Error(`invariant: handshake too large: ${body.length} bytes`);
  const head = Buffer.alloc(HEADER_BYTES);
  MAGIC.copy(head);
  head.writeUInt16LE(PROTOCOL_VERSION, 4);
  head.writeUInt16LE(body.length, 6);
  head.writeUInt32LE(crc32c(body), 8);
  return Buffer.concat([head, body]);
}

function text(value: string): Buffer {
  const bytes = Buffer.from(value);
  const field = Buffer.alloc(2 + bytes.length);
  field.writeUInt16LE(bytes.length);
  bytes.copy(field, 2);
  return field;
}

export interface HandshakeMessage {
  readonly version: number;
  readonly body: Buffer;
  /** Bytes received after the message. */
  readonly rest: Buffer;
}

/** Assembles one handshake message from stream chunks. */
export class HandshakeReader {
  #bytes: Buffer = Buffer.alloc(0);

  /** Returns the message once it is complete, otherwise null. Throws `MalformedFrame` on invalid bytes. */
  push(chunk: Buffer): HandshakeMessage | null {
    this.#bytes = this.#bytes.length === 0 ? chunk : Buffer.concat([this.#bytes, chunk]);
    const bytes = this.#bytes;
    const magic = Math.min(MAGIC.length, bytes.length);
    if (bytes.compare(MAGIC, 0, magic, 0, magic) !== 0) throw new MalformedFrame('not the Quorate peer protocol');
    if (bytes.length < HEADER_BYTES) return null;
    const length = bytes.readUInt16LE(6);
    if (length > MAX_BODY_BYTES) throw new MalformedFrame(`handshake too large: ${length} bytes`);
    const end = HEADER_BYTES + length;
    if (bytes.length < end) return null;
    const body = bytes.subarray(HEADER_BYTES, end);
    if (crc32c(body) !== bytes.readUInt32LE(8)) throw new MalformedFrame('handshake checksum mismatch');
    return { version: bytes.readUInt16LE(4), body, rest: bytes.subarray(end) };
  }
}

/** Throws `MalformedFrame`. The version must have been checked. */
export function decodeHello(body: Buffer): Hello {
  const r = frameReader(body);
  const hello = {
    clusterId: readText(r, 'clusterId') || null,
    node: readText(r, 'node'),
    incarnation: readText(r, 'incarnation'),
    target: readText(r, 'target') || null,
  };
  r.end();
  if (hello.node === '') throw new MalformedFrame('hello has no node id');
  return hello;
}

/** Throws `MalformedFrame`. The version must have been checked. */
export function decodeHelloResponse(body: Buffer): HelloResponse {
  const r = frameReader(body);
  const code = r.u8('rejection');
  const detail = readText(r, 'detail');
  const response = {
    clusterId: readText(r, 'clusterId') || null,
    node: readText(r, 'node'),
    incarnation: readText(r, 'incarnation'),
    maxFrameBytes: r.u32('maxFrameBytes'),
  };
  r.end();
  if (response.node === '') throw new MalformedFrame('hello response has no node id');
  if (code === 0) return { ...response, rejection: null };
  const name = REJECTIONS[code - 1];
  if (name === undefined) throw new MalformedFrame(`unknown rejection code ${code}`);
  const mayBeRemoval = name === 'not_admitted' || name === 'wrong_incarnation';
  return { ...response, rejection: { name, ...(mayBeRemoval ? decodeDetail(detail) : { detail }) } };
}

const readText = (r: ByteReader, field: string): string => r.bytes16(field).toString('utf8');
