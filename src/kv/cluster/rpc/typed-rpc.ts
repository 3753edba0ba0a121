/** Declarations of typed RPC methods: MessagePack bodies, validated with zod on both ends. */
import { Packr } from 'msgpackr';
import type { z } from 'zod';

/** Method numbers on the wire. Never reuse one. */
export const Method = {
  Hello: 1,
  Write: 2,
  Get: 3,
  List: 4,
  SlotCommand: 5,
  Copy: 6,
  Page: 7,
  ShardQuery: 8,
  Controller: 9,
  NodeStatus: 10,
  NodeReport: 11,
  Members: 12,
  Load: 13,
  Balance: 14,
  View: 15,
  Verify: 16,
  CutOver: 17,
  OwnershipHint: 18,
  Relay: 19,
  RaiseMinLevel: 20,
  Compaction: 22,
  WriteBundle: 26,
  GetBundle: 27,
  Txn: 28,
  Watch: 30,
  AccessChanged: 33,
  Backup: 36,
  Restore: 40,
  Recovery: 43,
  Stats: 47,
  Events: 48,
  PlanLatency: 49,
  Traced: 50,
  SplitStep: 54,
  DiskUse: 56,
  CleanupStatus: 58,
  ExpediteCleanup: 59,
  Snapshot: 70,
  ReadPart: 71,
  SaveCursor: 80,
  FindCursor: 81,
  Publish: 82,
  Ping: 83,
  Resend: 84,
  PeerQuery: 85,
  EstimateKeys: 86,
  LockedKeys: 90,
  Quotas: 95,
  FolderSizes: 96,
} as const;
export type Method = (typeof Method)[keyof typeof Method];

export interface RpcMethod<Request, Response> {
  readonly id: Method;
  readonly request: z.ZodType<Request>;
  readonly response: z.ZodType<Response>;
}

export type RequestOf<M extends RpcMethod<unknown, unknown>> = z.infer<M['request']>;

type Immutable<T> = T extends Uint8Array ? Uint8Array : { readonly [K in keyof T]: Immutable<T[K]> };
/** The message that a schema describes, read-only at every depth. */
export type MessageOf<Schema extends z.ZodType> = Immutable<z.infer<Schema>>;

/**
 * Declares a method for `Rpc.serve` and `Rpc.request`. Property names in the schemas are part of the peer protocol.
 * Several methods may share a number if a literal field such as `kind` tells their requests apart.
 */
export function defineMethod<Request, Response>(
  id: Method,
  request: z.ZodType<Request>,
  response: z.ZodType<Response>,
): RpcMethod<Request, Response> {
  return { id, request, response };
}

const packr = new Packr({ useRecords: false, moreTypes: false });

export const pack = (value: unknown): Buffer => packr.pack(value);

/** Returns undefined if the bytes are not valid MessagePack. */
export function unpack(bytes: Buffer): unknown {
  try {
    return packr.unpack(bytes);
  } catch {
    return undefined;
  }
}
